package punctual

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"sync"
	"time"
)

const healthTime = 5 * time.Second

// healthServers has a server for each address. The workers of a process share it, because they share the environment.
var healthServers = struct {
	sync.Mutex
	at map[string]*healthServer
}{at: map[string]*healthServer{}}

type healthServer struct {
	http.Server
	listener net.Listener
	sessions map[*session]context.Context // the context ends when the worker drains
}

// serveHealth serves the health of the sessions until its result is called.
func serveHealth(running context.Context, address string, sessions []*session) (stop func(), err error) {
	if address == "" {
		return func() {}, nil
	}
	healthServers.Lock()
	defer healthServers.Unlock()
	server := healthServers.at[address]
	if server == nil {
		listener, err := net.Listen("tcp", address)
		if err != nil {
			return nil, fmt.Errorf("punctual: cannot serve the health check; set HealthListen or PUNCTUAL_HEALTH_LISTEN "+
				"to a free host:port: %w", err)
		}
		server = &healthServer{listener: listener, sessions: map[*session]context.Context{}}
		server.Handler, server.ReadTimeout, server.MaxHeaderBytes = server, healthTime, 16<<10
		healthServers.at[address] = server
		go func() { _ = server.Serve(listener) }() // returns when it is closed
	}
	for _, s := range sessions {
		server.sessions[s] = running
	}
	return func() {
		healthServers.Lock()
		defer healthServers.Unlock()
		for _, s := range sessions {
			delete(server.sessions, s)
		}
		if len(server.sessions) == 0 {
			delete(healthServers.at, address)
			server.Close()
			server.listener.Close() // Serve may not have begun
		}
	}, nil
}

func (h *healthServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path != "/healthz" && r.URL.Path != "/readyz" {
		http.Error(w, "not found; use /healthz or /readyz", http.StatusNotFound)
		return
	}
	healthServers.Lock()
	sessions := make(map[*session]context.Context, len(h.sessions))
	for s, running := range h.sessions {
		sessions[s] = running
	}
	healthServers.Unlock()
	ctx, cancel := context.WithTimeout(r.Context(), healthTime)
	defer cancel()
	for s, running := range sessions {
		problem, isConnected := s.probe(ctx)
		if problem != "" {
			problem = "the worker cannot run jobs: " + problem
		} else if r.URL.Path == "/readyz" && running.Err() != nil {
			problem = "the worker is draining"
		} else if r.URL.Path == "/readyz" && !isConnected {
			problem = "the worker cannot reach Punctual"
		}
		if problem != "" {
			http.Error(w, problem, http.StatusServiceUnavailable)
			return
		}
	}
	fmt.Fprintln(w, "ok")
}

// probe asks the loop. A session that has ended counts as alive, because the worker's other sessions may still drain.
func (s *session) probe(ctx context.Context) (problem string, isConnected bool) {
	type state struct{ isStuck, isConnected bool }
	answer := make(chan state, 1)
	for events := s.events; ; events = nil {
		select {
		case events <- func() { answer <- state{s.usableSlots() <= 0, s.isConnected} }:
		case found := <-answer:
			if found.isStuck {
				return "overdue handlers hold all slots", false
			}
			return "", found.isConnected
		case <-s.ended:
			return "", false
		case <-ctx.Done():
			return "its loop does not respond", false
		}
	}
}
