package punctual

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"sync"
)

var submitPath = regexp.MustCompile(`^/v1/tenants/([^/?]+)/executions(?::batch)?$`)

// sequenceLines keeps the submissions of one client in the order in which they started, for each sequence.
//
// The server orders jobs as they arrive, so a sequence has at most one request in flight. A call that fails gives up its
// turn, and the write epoch keeps a late copy of it from arriving after the next call.
type sequenceLines struct {
	mu   sync.Mutex
	last map[string]chan struct{} // by tenant and key; it closes when the latest call and all before it have ended
}

// sequences names the lines that the request waits in. Debounced jobs have one too, because the last call must be the one
// that is kept.
func (r *request) sequences() map[string]bool {
	isDebounced := r.Query.Get("keep_latest") == "true"
	if r.Method != http.MethodPost || !isDebounced && !bytes.Contains(r.content, []byte(`"sequence"`)) {
		return nil
	}
	type member struct{ Sequence, Unique struct{ Key string } }
	var body struct {
		member
		Items []member
	}
	route := submitPath.FindStringSubmatch(r.Path)
	if route == nil || json.Unmarshal(r.content, &body) != nil {
		return nil
	}
	names := map[string]bool{}
	for _, one := range append(body.Items, body.member) {
		if one.Sequence.Key != "" {
			names[route[1]+" sequence "+one.Sequence.Key] = true
		} else if isDebounced && one.Unique.Key != "" {
			names[route[1]+" unique "+one.Unique.Key] = true
		}
	}
	return names
}

// wait returns after the earlier calls for these sequences. Unless it fails, the caller must call leave.
// A call joins all its lines at once, so calls never wait for each other in a circle.
func (s *sequenceLines) wait(ctx context.Context, names map[string]bool) (leave func(), err error) {
	var earlier []chan struct{}
	done := make(chan struct{})
	s.mu.Lock()
	if s.last == nil {
		s.last = map[string]chan struct{}{}
	}
	for name := range names {
		if last := s.last[name]; last != nil {
			earlier = append(earlier, last)
		}
		s.last[name] = done
	}
	s.mu.Unlock()
	leave = func() {
		for _, one := range earlier {
			<-one
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		for name := range names {
			if s.last[name] == done {
				delete(s.last, name)
			}
		}
		close(done)
	}
	for _, one := range earlier {
		select {
		case <-one:
		case <-ctx.Done():
			go leave()
			return nil, &UnavailableError{Err: fmt.Errorf("the submission waited for earlier ones with the same key: %w", ctx.Err())}
		}
	}
	return leave, nil
}
