package punctual

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"punctual/api"
)

const unauthenticated = `{"code":"unauthenticated","title":"The request has no valid token."}`

func TestAWorkerSurvivesAnyResponseOfAProxyWithoutLosingData(t *testing.T) {
	var all sync.WaitGroup
	for _, c := range []struct {
		status int
		body   string
	}{
		{200, "<html>"}, {200, `{"leases":1,"results":null}`}, {302, ""}, {400, "bad"}, {401, ""}, {403, `{"code":"Forbidden"}`},
		{404, "<html>"}, {413, "large"}, {422, ""}, {500, "<html>"},
	} {
		c, seen := c, sync.Map{}
		// The first request of each type fails, also when it is halved or sent again without its data.
		client := connect(transport(func(r *http.Request) (*http.Response, error) {
			_, action, _ := strings.Cut(r.URL.Path, "/leases:")
			if _, isRepeat := seen.LoadOrStore(action+map[bool]string{true: "+"}[strings.Contains(bodyOf(r), `"complete"`)], true); !isRepeat && action != "" {
				return respond(c.status, c.body, nil)
			}
			return forward(r)
		}))
		task, worker := newTask[int, string](), NewWorker(client, WorkerConfig{Logger: quiet})
		task.Register(worker, func(_ context.Context, job *Job, _ int) (string, error) { return "done", job.SetProgress(7) })
		handle := must(task.Enqueue(ctx, client, 1))
		stop := start(t, worker)
		all.Add(1)
		go func() {
			defer all.Done()
			result, err := handle.Result(ctx)
			execution := must(handle.Execution(ctx))
			equal(t, []any{c, result, err, string(execution.Progress), execution.AttemptsStarted}, []any{c, "done", nil, 7, 1})
			stop()
		}()
	}
	all.Wait()
}

func TestAWorkerThatNeverReachedPunctualExits(t *testing.T) {
	for status, body := range map[int]string{404: "<html>", 401: unauthenticated} {
		client := connect(transport(func(*http.Request) (*http.Response, error) { return respond(status, body, nil) }))
		worker := NewWorker(client, WorkerConfig{Logger: quiet})
		worker.Register("", func(context.Context, *Job) (any, error) { return nil, nil })
		equal(t, hasStatus(worker.Run(ctx), int64(status)), true)
	}
}

func TestARotatedTokenLosesNoReport(t *testing.T) {
	file := filepath.Join(t.TempDir(), "token")
	t.Setenv("PUNCTUAL_TOKEN_FILE", file)
	t.Setenv("PUNCTUAL_TOKEN", "first")
	var valid atomic.Value
	var rejections atomic.Int64
	valid.Store("first")
	guarded := transport(func(r *http.Request) (*http.Response, error) {
		if r.Header.Get("Authorization") == "Bearer "+valid.Load().(string) {
			r.Header.Del("Authorization")
			return forward(r)
		}
		if rejections.Add(1) == 5 {
			equal(t, os.WriteFile(file, []byte("\ufeffsecond\r\n"), 0o600), nil)
		}
		return respond(401, unauthenticated, nil)
	})
	must(connect(guarded).GetTenant(ctx, "default", nil)) // without the file
	equal(t, os.WriteFile(file, []byte("stale"), 0o600), nil)
	client, task := connect(guarded), newTask[int, int]()
	handle, worker := must(task.Enqueue(ctx, client, 1)), NewWorker(client, WorkerConfig{Logger: quiet})
	task.Register(worker, func(_ context.Context, job *Job, _ int) (int, error) {
		valid.Store("second")
		return int(job.Attempt), nil
	})
	start(t, worker)
	until(t, func() bool { return client.tokens.current() == "second" })
	equal(t, must(handle.Result(ctx)), 1)

	s, now := &session{}, time.Now()
	revoked := client.asOutage(refusal(401, "unauthenticated", "revoked"), 0)
	equal(t, []bool{s.hasGivenUpOnToken(revoked, now), s.hasGivenUpOnToken(revoked, now.Add(tokenWaitMax))}, "[false true]")
}

func TestProgressArrivesDuringTheJobAndBeforeEachKindOfReport(t *testing.T) {
	client, task := connect(nil), newTask[int, int]()
	// With this lease, no regular renewal happens.
	worker, seen, goOn := NewWorker(client, WorkerConfig{Lease: time.Hour, Logger: quiet}), make(chan string, 3), make(chan bool)
	task.Register(worker, func(_ context.Context, job *Job, _ int) (int, error) {
		seen <- string(job.Progress)
		if len(seen) == 1 {
			equal(t, job.SetProgress("running"), nil)
			<-goOn
		}
		equal(t, job.SetProgress(len(seen)), nil)
		return 0, []error{GiveBack(0), RetryIn(0, io.EOF), nil}[len(seen)-1]
	})
	handle := must(task.Enqueue(ctx, client, 1))
	start(t, worker)
	until(t, func() bool { return string(must(handle.Execution(ctx)).Progress) == `"running"` })
	close(goOn)
	must(handle.Result(ctx))
	equal(t, []string{<-seen, <-seen, <-seen, string(must(handle.Execution(ctx)).Progress)}, "[null 1 2 3]")
}

func TestPrefetchedLastAttemptsAreReleasedBeforeTheServerCountsThem(t *testing.T) {
	task, blocked, goOn := newTask[int, int](), make(chan bool, 1), make(chan bool)
	lastIDs := "last-" + randomID()
	client := connect(transport(func(r *http.Request) (*http.Response, error) {
		var claim api.Claim
		if body := bodyOf(r); strings.HasSuffix(r.URL.Path, ":claim") {
			equal(t, json.Unmarshal([]byte(body), &claim), nil)
			equal(t, *claim.Max <= 1 || claim.StartConfirmationMS != nil, true)
		} else if strings.HasSuffix(r.URL.Path, ":renew") {
			equal(t, strings.Contains(body, lastIDs), false)
		}
		return forward(r)
	}))
	worker := NewWorker(client, WorkerConfig{Lease: time.Hour, Logger: quiet})
	task.Register(worker, func(_ context.Context, _ *Job, i int) (int, error) {
		if i == 1 {
			blocked <- true
			<-goOn
		}
		return i, nil
	})
	must(task.Enqueue(ctx, client, 1))
	var handles []*Handle[int]
	for _, id := range []string{"a", "b", "c"} {
		handles = append(handles, must(task.With(Options{MaxAttempts: 1, ExecutionID: lastIDs + id}).Enqueue(ctx, client, 2)))
	}
	running, drain := context.WithCancel(ctx)
	s := worker.sessions(ctx, drain)[0]
	s.prefetch = 16 // as after short jobs
	go s.run(running.Done())
	<-blocked
	for _, handle := range handles {
		until(t, func() bool { return must(handle.Execution(ctx)).Releases > 0 })
		equal(t, must(handle.Execution(ctx)).AttemptsStarted, 0)
	}
	drain()
	until(t, func() bool {
		isDraining := make(chan bool)
		s.events <- func() { isDraining <- s.isDraining }
		return <-isDraining
	})
	close(goOn)
	<-s.ended
}

func TestAPrefetchedJobWithLittleTimeIsNotStoppedBeforeItsConfirmation(t *testing.T) {
	now := time.Now()
	grant := api.Lease{ExpiresInMS: 2000, LeaseMS: 300_000, DeadlineAt: api.Ptr(now.Add(2 * time.Second))}
	l := newPrefetchedLease(grant, &now, now, now, time.Minute)
	(&leases{held: map[leaseKey]*lease{l.leaseKey: l}}).checkTimers(now)
	equal(t, []any{l.isOver(now), l.wantsRenewal(now), l.grace}, "[false true 1m0s]")
}

func TestAJobWithATimeoutHasADeadline(t *testing.T) {
	now, ended := time.Now(), make(chan []any, 1)
	s := &session{base: ctx, events: make(chan func(), 1), WorkerConfig: WorkerConfig{Logger: quiet}}
	s.handler = func(ctx context.Context, job *Job) (any, error) {
		deadline, _ := ctx.Deadline()
		derived, cancel := context.WithCancel(ctx)
		defer cancel()
		<-derived.Done()
		ended <- []any{deadline.Sub(now), errors.Is(derived.Err(), context.DeadlineExceeded), job.StopReason()}
		return nil, ctx.Err()
	}
	l := newLease(api.Lease{ExpiresInMS: 10, LeaseMS: 30_000, DeadlineAt: api.Ptr(now.Add(10 * time.Millisecond))}, &now, now, now, time.Second)
	s.start(l, now)
	equal(t, <-ended, []any{"9ms", true, timeIsUp})
}

func TestHealthFollowsTheConnectionAndTheDrain(t *testing.T) {
	var isDown atomic.Bool
	client := connect(transport(func(r *http.Request) (*http.Response, error) {
		if isDown.Load() {
			return nil, io.EOF
		}
		return forward(r)
	}))
	address, task, isRunning, goOn := freeAddress(), newTask[int, int](), make(chan bool, 1), make(chan bool)
	t.Setenv("PUNCTUAL_HEALTH_LISTEN", address)
	await := func(path string, status int) {
		t.Helper()
		until(t, func() bool {
			response, err := http.Get("http://" + address + path)
			return err == nil && response.Body.Close() == nil && response.StatusCode == status
		})
	}
	worker, second := NewWorker(client, WorkerConfig{Logger: quiet}), NewWorker(client, WorkerConfig{Logger: quiet})
	task.Register(worker, func(context.Context, *Job, int) (int, error) {
		isRunning <- true
		<-goOn
		return 0, nil
	})
	newTask[int, int]().Register(second, nil)
	must(task.Enqueue(ctx, client, 1))
	isDown.Store(true)
	stop, stopSecond := start(t, worker), start(t, second)
	await("/readyz", 503)
	await("/healthz", 200)
	isDown.Store(false)
	await("/readyz", 200)
	stopSecond()
	<-isRunning
	go stop()
	await("/readyz", 503)
	await("/healthz", 200)
	close(goOn)
	stop()
	worker.config.HealthListen = strings.TrimPrefix(nodeURL, "http://")
	contains(t, worker.Run(ctx), "a free host:port")
}
