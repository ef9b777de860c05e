package punctual

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"punctual/api"
)

// followUps registers follow-ups that send their name and the state of their batch.
func followUps(client *Client, worker *Worker) (BatchOptions, chan string) {
	note, seen := newTask[string, int](), make(chan string, 3)
	note.Register(worker, func(_ context.Context, job *Job, name string) (int, error) {
		seen <- name + " " + must(client.BatchOf(job).Get(ctx)).State
		return 0, nil
	})
	return BatchOptions{OnSuccess: note.FollowUp("success"), OnFailure: note.FollowUp("failure")}, seen
}

func TestJobsAddToTheirSealedBatch(t *testing.T) {
	// The task has no queue, and must not end up in the batch's.
	client, crawl := connect(nil), NewTask[int, int]("crawl-"+randomID(), Options{})
	worker := NewWorker(client, WorkerConfig{Slots: 4, Logger: quiet})
	crawl.Register(worker, func(ctx context.Context, job *Job, depth int) (int, error) {
		for i := 0; i < 2 && depth > 0; i++ {
			must(crawl.With(Options{Batch: client.BatchOf(job)}).Enqueue(ctx, client, depth-1))
		}
		return 0, nil
	})
	options, seen := followUps(client, worker)
	options.Queue, options.ExpiresAfter = "unserved", time.Hour
	batch := must(client.NewBatch(ctx, options))
	must(crawl.With(Options{Batch: batch}).Enqueue(ctx, client, 2))
	must(batch.Seal(ctx))
	_, err := crawl.With(Options{Batch: client.Batch(batch.ID)}).Enqueue(ctx, client, 0)
	contains(t, err, "batch_closed")
	start(t, worker)
	equal(t, must(batch.Wait(ctx)).Counts.Succeeded, 7)
	equal(t, <-seen, "success succeeded")
}

func TestConcurrentMembersShareRequestsAndAFailedBatchSucceedsAfterARetry(t *testing.T) {
	const members = 10
	var shared, isFixed atomic.Bool
	queued := make(chan struct{})
	client := connect(transport(func(r *http.Request) (*http.Response, error) {
		if strings.HasSuffix(r.URL.Path, "/executions") {
			<-queued
		} else if strings.HasSuffix(r.URL.Path, ":batch") {
			shared.Store(true)
		}
		return forward(r)
	}))
	work, worker := newTask[int, int]().With(Options{MaxAttempts: 1}), NewWorker(client, WorkerConfig{Logger: quiet})
	work.Register(worker, func(_ context.Context, _ *Job, number int) (int, error) {
		if number == 1 && !isFixed.Load() {
			return 0, errors.New("broken")
		}
		return 0, nil
	})
	options, seen := followUps(client, worker)
	batch := must(client.NewBatch(ctx, options))
	var callers sync.WaitGroup
	for number := 0; number < members; number++ {
		callers.Add(1)
		go func(number int) {
			defer callers.Done()
			must(work.With(Options{Batch: batch}).Enqueue(ctx, client, number))
		}(number)
	}
	until(t, func() bool {
		client.batcher.mu.Lock()
		defer client.batcher.mu.Unlock()
		queue := client.batcher.queues["/v1/tenants/default/executions?batch="+batch.ID]
		return queue != nil && queue.waiting.Len() == members-inFlightMax
	})
	close(queued)
	callers.Wait()
	equal(t, shared.Load(), true)
	must(batch.Seal(ctx))
	start(t, worker)
	counts := must(batch.Wait(ctx)).Counts
	equal(t, []any{counts.Total, counts.Failed, <-seen}, []any{members, 1, "failure failed"})
	isFixed.Store(true)
	must(batch.RetryFailed(ctx))
	equal(t, []any{must(batch.Wait(ctx)).State, <-seen}, "[succeeded success succeeded]")
}

func TestWaitEndsWithItsContextOrWithACancel(t *testing.T) {
	client := connect(nil)
	batch := must(client.NewBatch(ctx, BatchOptions{}))
	short, cancel := context.WithTimeout(ctx, 30*time.Millisecond)
	defer cancel()
	_, err := batch.Wait(short)
	equal(t, errors.Is(err, context.DeadlineExceeded), true)
	must(batch.Cancel(ctx))
	equal(t, must(batch.Wait(ctx)).State, "cancelled")

	equal(t, client.BatchOf(&Job{}) == nil, true)
	_, err = client.NewBatch(ctx, BatchOptions{OnEnd: newTask[func(), int]().FollowUp(func() {})})
	contains(t, err, "cannot encode the arguments of the follow-up")
}

func TestAChainedScheduleGetsItsParentsResultAndRunsOnEveryHost(t *testing.T) {
	client, name, seen := connect(nil), randomID(), make(chan any, 2)
	extract, load := NewTask[any, int]("extract", Options{Queue: name}), NewTask[any, int]("load", Options{Queue: name})
	worker := NewWorker(client, WorkerConfig{Labels: map[string]string{"host": name}, Logger: quiet})
	extract.Register(worker, func(context.Context, *Job, any) (int, error) { return 7, nil })
	load.Register(worker, func(_ context.Context, job *Job, _ any) (int, error) {
		if job.Host != nil {
			seen <- *job.Host
		} else {
			seen <- must(extract.ParentResult(job, name+".extract"))
		}
		return 0, nil
	})
	put := func(id, kind string, schedule api.Schedule) {
		schedule.Kind, schedule.Queue = &kind, &name
		must(client.PutSchedule(ctx, "default", name+id, schedule, nil))
	}
	put(".extract", "extract", api.Schedule{Rule: api.Rule{Cron: api.Ptr("@yearly")}})
	put(".load", "load", api.Schedule{AfterSchedules: []string{name + ".extract"}})
	put(".each", "load", api.Schedule{AfterSchedules: []string{name + ".load"}, Each: api.Ptr("host")})
	start(t, worker)
	until(t, func() bool {
		return filter(must(client.ListHosts(ctx, "default", nil)).Items, func(h api.Host) bool { return h.Host == name }) != nil
	})
	must(client.TriggerSchedule(ctx, "default", name+".extract", nil, nil))
	equal(t, []any{<-seen, <-seen}, []any{7, name})

	_, err := extract.ParentResult(&Job{}, "other")
	contains(t, err, "did not run after other")
	_, err = extract.ParentResult(&Job{Lease: api.Lease{Parents: []api.ParentResult{{ExecutionID: "e"}}}}, "e")
	contains(t, err, "no longer in history")
}
