package punctual

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"punctual/api"
)

func TestAUniqueKeyOfAnotherTaskIsAnErrorAlsoInASharedRequest(t *testing.T) {
	key := Options{UniqueKey: randomID()}
	first, second := newTask[int, int]().With(key), newTask[int, int]().With(key)
	holder, c := must(first.Enqueue(ctx, connect(nil), 1)), congest(t, forward)
	c.together(t, 3, func(i int) {
		handle, err := []Task[int, int]{second, first, second.With(Options{OnConflict: api.OnConflictReturnExisting})}[i].Enqueue(ctx, c.Client, 1)
		if i > 0 {
			equal(t, must(handle, err).ID, holder.ID)
			return
		}
		for _, part := range []string{"unique_key_held", first.name, second.name, key.UniqueKey, "OnConflict"} {
			contains(t, err, part)
		}
	})
	equal(t, c.batches.Load(), 1)
}

func TestUniqueByArgsIgnoresTheOrderOfFields(t *testing.T) {
	type reversed struct{ B, A int }
	client, task := connect(nil), newTask[reversed, int]().With(Options{UniqueByArgs: true})
	first := must(task.Enqueue(ctx, client, reversed{2, 1}))
	same := must(NewTask[map[string]int, int](task.name, task.defaults).Enqueue(ctx, client, map[string]int{"A": 1, "B": 2}))
	otherArgs := must(task.Enqueue(ctx, client, reversed{1, 2}))
	otherTask := must(NewTask[reversed, int]("other", task.defaults).Enqueue(ctx, client, reversed{2, 1}))
	equal(t, []bool{same.ID == first.ID, otherArgs.ID == first.ID, otherTask.ID == first.ID}, "[true false false]")
}

func TestKeyLimitsAreWrittenOnlyWhenTheyDiffer(t *testing.T) {
	var writes atomic.Int64
	counting := transport(func(r *http.Request) (*http.Response, error) {
		if r.Method == http.MethodPut {
			writes.Add(1)
		}
		return forward(r)
	})
	key := "db/" + randomID()
	task := newTask[int, int]().With(Options{ConcurrencyKey: key, KeySlots: 2})
	limited := task.With(Options{KeyLimit: 3, KeyRate: &api.Rate{Count: 5, Per: *Span(time.Minute)}})
	for _, one := range []Task[int, int]{limited, limited, task.With(Options{KeyLimit: 4})} {
		must(one.Enqueue(ctx, connect(counting), 1))
	}
	got := must(connect(nil).GetKey(ctx, "default", key, nil))
	equal(t, []any{writes.Load(), *got.MaxLeased, got.Rate.Count, *stored(task)[0].KeySlots}, "[2 4 5 2]")
	for want, options := range map[string]Options{"need a ConcurrencyKey": {KeyLimit: 1}, "valid UTF-8": {UniqueKey: "\xff"}} {
		_, err := newTask[int, int]().With(options).Enqueue(ctx, connect(nil), 1)
		contains(t, err, want)
	}
}

func TestAKeyThatAManifestManagesStillGetsItsJobs(t *testing.T) {
	managed := transport(func(r *http.Request) (*http.Response, error) {
		if r.Method != http.MethodPut {
			return forward(r)
		}
		body := io.NopCloser(strings.NewReader(`{"status": 409, "code": "managed_by_manifest"}`))
		return &http.Response{StatusCode: http.StatusConflict, Header: http.Header{}, Body: body}, nil
	})
	task := newTask[int, int]().With(Options{ConcurrencyKey: randomID(), KeyLimit: 2})
	must(task.Enqueue(ctx, connect(managed), 1))
	equal(t, len(stored(task)), 1)
}

func TestAJobRunsIfItsParentExpired(t *testing.T) {
	client, task := connect(nil), newTask[int, int]()
	parent := must(newTask[int, int]().With(Options{ExpiresAfter: time.Millisecond}).Enqueue(ctx, client, 1))
	child := must(task.With(Options{After: []string{parent.ID}, RunIf: api.RunIfFailed}).Enqueue(ctx, client, 1))
	worker := NewWorker(client, WorkerConfig{Logger: quiet})
	task.Register(worker, func(context.Context, *Job, int) (int, error) { return 7, nil })
	start(t, worker)
	equal(t, must(child.Result(ctx)), 7)
	_, err := parent.Result(ctx)
	contains(t, err, "ended as expired")
}

func TestEveryWaitEndsWithItsContextWhileTheServerIsDown(t *testing.T) {
	silent := func(r *http.Request) (*http.Response, error) {
		<-r.Context().Done()
		return nil, io.EOF
	}
	client, task := must(NewClient(Config{Transport: transport(silent), Timeout: 24 * time.Hour})), newTask[int, int]()
	for name, call := range map[string]func(context.Context) (any, error){
		"Enqueue": func(ctx context.Context) (any, error) { return task.Enqueue(ctx, client, 1) },
		"KeyLimit": func(ctx context.Context) (any, error) {
			return task.With(Options{ConcurrencyKey: "a", KeyLimit: 1}).Enqueue(ctx, client, 1)
		},
		"Result": func(ctx context.Context) (any, error) { return task.Handle(client, "a").Result(ctx) },
		"Wait":   func(ctx context.Context) (any, error) { return client.Batch("a").Wait(ctx) },
		"Sync": func(ctx context.Context) (any, error) {
			return NewWorker(client, WorkerConfig{App: "a"}).SyncSchedules(ctx, SyncOptions{})
		},
	} {
		limited, cancel := context.WithTimeout(ctx, 10*time.Millisecond)
		_, err := call(limited)
		cancel()
		equal(t, fmt.Sprint(name, errors.Is(err, context.DeadlineExceeded)), fmt.Sprint(name, true))
	}
}
