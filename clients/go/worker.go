package punctual

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"sort"
	"time"

	"punctual/api"
)

// Logger receives a worker's warnings. A *log.Logger is one.
type Logger interface {
	Printf(format string, values ...any)
}

// WorkerConfig configures a [Worker].
type WorkerConfig struct {
	// Queues to take jobs from, in order of preference. Default: the queues of the registered tasks in rotation, else "default".
	Queues []string
	// Slots is the number of jobs that run at a time. Default: 1.
	Slots int
	// Lease is how long a lease lasts without renewal, and so how soon another worker takes over. Default: 30 s.
	Lease time.Duration
	// Labels are matched against the Requires of executions.
	Labels map[string]string
	// StopGrace is the time between the end of a job's context and the end of its lease. Default: 5 s, at most Lease/5.
	StopGrace time.Duration
	// ShutdownTimeout is how long running jobs may go on after a shutdown begins. Then their contexts end, and those that
	// return an error are released without spending an attempt. Default: no limit.
	ShutdownTimeout time.Duration
	// Prefetch is the most jobs to claim beyond the slots while jobs are short. Default: 16 for each slot, at most 256.
	// A negative number turns it off.
	Prefetch int
	// ID names the worker on the server. Default: host name, process id and a random suffix.
	ID string
	// Logger defaults to the standard logger.
	Logger Logger
}

// Worker runs handlers for the jobs of some queues, each job in a goroutine of its own.
type Worker struct {
	client     *Client
	config     WorkerConfig
	handlers   map[string]Handler
	middleware []func(Handler) Handler
	taskQueues map[string]bool
}

// NewWorker returns a worker without handlers.
func NewWorker(client *Client, config WorkerConfig) *Worker {
	host, _ := os.Hostname()
	config.ID = or(config.ID, fmt.Sprintf("%.60s-%d-%.8s", host, os.Getpid(), randomID()))
	config.Slots, config.Lease = or(config.Slots, 1), or(config.Lease, 30*time.Second)
	config.StopGrace = greatest(or(config.StopGrace, 5*time.Second), 0)
	config.Prefetch = greatest(or(config.Prefetch, least(16*config.Slots, 256)), 0)
	if config.Logger == nil {
		config.Logger = log.Default()
	}
	return &Worker{client: client, config: config, handlers: map[string]Handler{}, taskQueues: map[string]bool{}}
}

// ID returns the worker's name on the server.
func (w *Worker) ID() string { return w.config.ID }

// Register sets the untyped handler of a kind. With an empty kind, it gets all jobs that have no other handler.
// It panics if the kind has a handler already. For typed handlers, see [Task.Register].
func (w *Worker) Register(kind string, handler Handler) {
	if w.handlers[kind] != nil {
		panic(fmt.Sprintf("punctual: the kind %q has a handler already", kind))
	}
	w.handlers[kind] = handler
}

// Use adds middleware around every handler. The first is outermost.
func (w *Worker) Use(middleware ...func(next Handler) Handler) {
	w.middleware = append(w.middleware, middleware...)
}

// Run works until the context ends or an operator drains the worker. It then finishes the running jobs, signs off and
// returns nil. It waits out an unreachable cluster, but returns the error if the server rejects its claims.
//
// The contexts of jobs have the values of ctx, but do not end with it: see WorkerConfig.ShutdownTimeout.
func (w *Worker) Run(ctx context.Context) error {
	if len(w.handlers) == 0 {
		return errors.New("punctual: the worker has no handler; register one before Run")
	}
	if w.config.Slots < 1 || w.config.Lease < time.Second || w.config.Lease > 24*time.Hour {
		return errors.New("punctual: Slots must be 1 or more, and Lease must be between 1 s and 24 h")
	}
	handler := Handler(w.dispatch)
	for i := len(w.middleware) - 1; i >= 0; i-- {
		handler = w.middleware[i](handler)
	}
	s := &session{
		WorkerConfig: w.config, client: w.client, handler: handler, claimBody: w.claimBody(), base: valuesOf{ctx},
		leases: leases{slots: w.config.Slots, prefetchMax: w.config.Prefetch, held: map[leaseKey]*lease{}},
		events: make(chan func(), 64), requestID: randomID(),
	}
	return s.run(ctx.Done())
}

func (w *Worker) dispatch(ctx context.Context, job *Job) (any, error) {
	for _, kind := range []string{job.Kind, ""} {
		if handler := w.handlers[kind]; handler != nil {
			return handler(ctx, job)
		}
	}
	return nil, fmt.Errorf("this worker has no handler for the kind %q", job.Kind)
}

// claimBody has the fields that all claims share.
func (w *Worker) claimBody() api.Claim {
	const kindsMax = 256
	claim := api.Claim{
		WorkerID: w.config.ID, Queues: w.config.Queues, Labels: w.config.Labels, LeaseMS: api.Ptr(w.config.Lease.Milliseconds()),
	}
	if len(claim.Queues) == 0 {
		if claim.Queues = sortedKeys(w.taskQueues); claim.Queues == nil {
			claim.Queues = []string{"default"}
		}
	}
	if w.handlers[""] == nil && len(w.handlers) <= kindsMax {
		claim.Kinds = sortedKeys(w.handlers)
	}
	return claim
}

func sortedKeys[T any](values map[string]T) (keys []string) {
	for key := range values {
		keys = append(keys, key)
	}
	sort.Strings(keys)
	return keys
}

// valuesOf is context.WithoutCancel, which needs Go 1.21.
type valuesOf struct{ context.Context }

func (valuesOf) Deadline() (time.Time, bool) { return time.Time{}, false }
func (valuesOf) Done() <-chan struct{}       { return nil }
func (valuesOf) Err() error                  { return nil }
