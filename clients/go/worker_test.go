package punctual

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"net/http"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"punctual/api"
)

type panicsInJSON struct{}

func (panicsInJSON) MarshalJSON() ([]byte, error) { panic("no JSON") }

type errorWithStack struct{ error }

func (errorWithStack) Format(state fmt.State, _ rune) {
	if fmt.Fprint(state, "short"); state.Flag('+') {
		fmt.Fprint(state, " main.go:12")
	}
}

// Valid JSON that is nested deeper than the server reads.
var tooDeep = json.RawMessage(strings.Repeat("[", 500) + strings.Repeat("]", 500))

func TestEachOutcomeAffectsItsOwnJobAlone(t *testing.T) {
	const leftOut = "its result was not stored"
	cases := []struct {
		work func() (any, error)
		want string
	}{
		{func() (any, error) { return uint64(math.MaxUint64), nil }, "18446744073709551615 <nil>"},
		{func() (any, error) { return math.NaN(), nil }, leftOut},
		{func() (any, error) { return strings.Repeat("x", 70_000), nil }, leftOut},
		{func() (any, error) { return panicsInJSON{}, nil }, leftOut},
		{func() (any, error) { return tooDeep, nil }, leftOut},
		{func() (any, error) { return json.RawMessage("\"\xff\""), nil }, leftOut},
		{func() (any, error) { return nil, errors.New("\xffbad" + strings.Repeat("\x00é", 50_000)) }, "Error: ?bad"},
		{func() (any, error) { return nil, fmt.Errorf("a: %w", &fs.PathError{Err: fs.ErrClosed}) }, "fs.PathError: a: "},
		{func() (any, error) { return nil, fmt.Errorf("a: %w", errorWithStack{fs.ErrClosed}) }, `"stack":"short main.go:12"`},
		{func() (any, error) { return nil, (*fs.PathError)(nil) }, "panic: runtime error"},
		{func() (any, error) { panic("boom") }, "worker_test.go"},
		{func() (any, error) { runtime.Goexit(); return nil, nil }, "runtime.Goexit"},
	}
	client, task := connect(nil), newTask[int, any]().With(Options{MaxAttempts: 1})
	worker := NewWorker(client, WorkerConfig{Slots: len(cases), Logger: quiet})
	task.Register(worker, func(_ context.Context, _ *Job, i int) (any, error) { return cases[i].work() })
	var handles []*Handle[any]
	for i := range cases {
		handles = append(handles, must(task.Enqueue(ctx, client, i)))
	}
	start(t, worker)
	for i, handle := range handles {
		result, err := handle.Result(ctx)
		contains(t, fmt.Sprintf("%v %v %s", result, err, must(handle.Execution(ctx)).Attempts[0].Error), cases[i].want)
	}
}

func TestErrorsDecideAboutTheNextAttemptAndMiddlewareWrapsIt(t *testing.T) {
	client := connect(nil)
	task := newTask[int, int]().With(Options{MaxAttempts: 5, Retry: &api.RetryPolicy{InitialBackoff: Span(time.Minute)}})
	worker := NewWorker(client, WorkerConfig{Logger: quiet})
	verdicts := []error{GiveBack(0), RetryIn(0, errors.New("again")), fmt.Errorf("a: %w", NotRetryable(errors.New("b")))}
	var runs atomic.Int64
	task.Register(worker, func(context.Context, *Job, int) (int, error) { return 0, verdicts[runs.Load()-1] })
	worker.Use(func(next Handler) Handler {
		return func(ctx context.Context, job *Job) (any, error) {
			runs.Add(1)
			return next(ctx, job)
		}
	})
	start(t, worker)
	_, err := must(task.Enqueue(ctx, client, 1)).Result(ctx)
	var failed *TaskFailedError
	if !errors.As(err, &failed) {
		t.Fatal(err)
	}
	equal(t, []any{runs.Load(), failed.Message, *failed.Execution.FinalReason, failed.Execution.Releases}, "[3 a: b non_retryable 1]")
}

func TestABadProgressValueDoesNotEndRenewals(t *testing.T) {
	client, task := connect(nil), newTask[int, int]()
	worker := NewWorker(client, WorkerConfig{Slots: 2, Lease: 15 * time.Second, Logger: quiet})
	hasProgress := make(chan bool, 10)
	task.Register(worker, func(ctx context.Context, job *Job, i int) (int, error) {
		contains(t, job.SetProgress(math.NaN()), "cannot encode")
		contains(t, job.SetProgress(strings.Repeat("x", 20_000)), "the limit is 16384")
		equal(t, job.SetProgress([]any{"half", tooDeep}[i]), nil)
		hasProgress <- true
		<-ctx.Done()
		return 0, ctx.Err()
	})
	good, bad := must(task.Enqueue(ctx, client, 0)), must(task.Enqueue(ctx, client, 1))
	start(t, worker)
	<-hasProgress
	<-hasProgress
	for _, handle := range []*Handle[int]{good, bad} {
		must(handle.Cancel(ctx))
	}
	// A worker learns of a cancel only through a renewal.
	_, err := bad.Result(ctx)
	contains(t, err, "a cancel was requested")
	equal(t, string(must(good.Execution(ctx)).Progress), `"half"`)
}

func TestOneClaimFillsAllSlotsAndLaterClaimsCarryReports(t *testing.T) {
	var mu sync.Mutex
	var claims []api.Claim
	client := connect(transport(func(r *http.Request) (*http.Response, error) {
		if strings.HasSuffix(r.URL.Path, ":claim") {
			mu.Lock()
			claims = append(claims, api.Claim{})
			equal(t, json.Unmarshal([]byte(bodyOf(r)), &claims[len(claims)-1]), nil)
			mu.Unlock()
		}
		return forward(r)
	}))
	task, worker := newTask[int, int](), NewWorker(client, WorkerConfig{Slots: 4, Logger: quiet})
	task.Register(worker, func(_ context.Context, _ *Job, i int) (int, error) { return 2 * i, nil })
	var handles []*Handle[int]
	for i := 0; i < 20; i++ {
		handles = append(handles, must(task.Enqueue(ctx, client, i)))
	}
	stop := start(t, worker)
	for i, handle := range handles {
		equal(t, must(handle.Result(ctx)), 2*i)
	}
	stop()
	equal(t, []any{*claims[0].Max, len(claims[1].Reports) > 0, *claims[1].WaitMS}, "[4 true 0]")
}

func TestPrefetchFollowsTheDurationOfJobs(t *testing.T) {
	now := time.Now()
	grant := func(attempt int64) *lease {
		return newLease(api.Lease{Attempt: attempt, MaxAttempts: 3, ExpiresInMS: 30_000}, nil, now, now, 0)
	}
	after := func(l *lease, took time.Duration) *leases {
		s := &leases{slots: 2, prefetchMax: 32, running: 1}
		s.finish(l, api.ReportItem{}, took)
		return s
	}
	equal(t, after(grant(1), time.Second).wanted(), 2)
	equal(t, after(grant(1), 10*time.Millisecond).wanted(), 12)
	equal(t, after(grant(2), 0).wanted(), 2)
	s := after(grant(1), 0)
	equal(t, s.wanted(), 34)
	s.waiting = []*lease{grant(1)}
	s.endStalledPrefetch(now.Add(waitMax / 2))
	equal(t, len(s.waiting), 1)
	s.endStalledPrefetch(now.Add(waitMax))
	equal(t, []any{len(s.waiting), s.finished[1].report.Action, s.wanted()}, "[0 release 2]")
}

func TestAShutdownReleasesUnfinishedJobsUnspent(t *testing.T) {
	client, task := connect(nil), newTask[int, int]()
	worker := NewWorker(client, WorkerConfig{ShutdownTimeout: time.Millisecond, Logger: quiet})
	isRunning := make(chan bool, 10)
	task.Register(worker, func(ctx context.Context, _ *Job, i int) (int, error) {
		if i > 0 {
			isRunning <- true
			<-ctx.Done()
		}
		return 0, ctx.Err()
	})
	// The first job is short, so the worker prefetches the others.
	for i := 0; i < 4; i++ {
		must(task.Enqueue(ctx, client, i))
	}
	stop := start(t, worker)
	<-isRunning
	stop()
	for _, execution := range stored(task) {
		if string(execution.Payload) != "0" {
			equal(t, []any{execution.State, execution.AttemptsStarted}, "[ready 0]")
		}
	}
}

func TestRunReturnsWhenTheServerRejectsItsClaims(t *testing.T) {
	worker := NewWorker(connect(nil), WorkerConfig{Queues: []string{"not a name"}, Logger: quiet})
	contains(t, worker.Run(ctx), "no handler")
	worker.Register("", func(context.Context, *Job) (any, error) { return nil, nil })
	equal(t, codeOf(worker.Run(ctx)) != "", true)
}

func TestABusyQueueDoesNotStarveTheQueuesOfOtherTasks(t *testing.T) {
	client, prefix, order := connect(nil), "queue-"+randomID(), make(chan string, 6)
	worker := NewWorker(client, WorkerConfig{Prefetch: -1, Logger: quiet})
	for name, count := range map[string]int{"busy": 5, "other": 1} {
		task := NewTask[int, int](name, Options{Queue: prefix + name})
		task.Register(worker, func(_ context.Context, job *Job, _ int) (int, error) {
			order <- job.Kind
			return 0, nil
		})
		for i := 0; i < count; i++ {
			must(task.Enqueue(ctx, client, i))
		}
	}
	start(t, worker)
	contains(t, <-order+<-order+<-order, "other")
}
