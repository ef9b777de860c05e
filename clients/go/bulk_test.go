package punctual

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"testing"
	"time"

	"punctual/api"
)

type numbers = []*BulkItem[int, int]

func TestABulkHandlerWaitsForItsSizeAndEachJobHasItsOwnOutcome(t *testing.T) {
	client, task, plain := connect(nil), newTask[int, int](), newTask[int, int]()
	worker, sizes := NewWorker(client, WorkerConfig{Logger: quiet}), make(chan int, 10)
	task.RegisterBulk(worker, BulkOptions{MaxSize: 3, MaxWait: time.Hour}, func(_ context.Context, items numbers) error {
		sizes <- len(items)
		for _, item := range items {
			if item.Result = 10 * item.Args; item.Args == 2 {
				item.Err = NotRetryable(errors.New("two"))
			}
		}
		return nil
	})
	plain.Register(worker, func(context.Context, *Job, int) (int, error) { return 0, nil })
	start(t, worker)
	var handles []*Handle[int]
	for i := 1; i <= 3; i++ {
		handles = append(handles, must(task.Enqueue(ctx, client, i)))
		// The waiting jobs take no slot from other tasks.
		must(must(plain.Enqueue(ctx, client, 0)).Result(ctx))
	}
	for i, want := range []string{"10 <nil>", "two", "30 <nil>"} {
		contains(t, fmt.Sprint(handles[i].Result(ctx)), want)
	}
	must(must(task.With(Options{MaxAttempts: 1}).Enqueue(ctx, client, 4)).Result(ctx))
	equal(t, []int{<-sizes, <-sizes}, "[3 1]")
}

func TestJobsThatWaitForABulkCallStartAfterMaxWaitOrAreReleasedByAShutdown(t *testing.T) {
	client, brief, long := connect(nil), newTask[int, int](), newTask[int, int]()
	worker, work := NewWorker(client, WorkerConfig{Logger: quiet}), func(context.Context, numbers) error { return nil }
	brief.RegisterBulk(worker, BulkOptions{MaxWait: 300 * time.Millisecond}, work)
	long.RegisterBulk(worker, BulkOptions{MaxWait: time.Hour}, work)
	waiting, stop := must(long.Enqueue(ctx, client, 1)), start(t, worker)
	must(must(brief.Enqueue(ctx, client, 1)).Result(ctx))
	until(t, func() bool { return must(waiting.Execution(ctx)).State == api.ExecutionStateLeased })
	stop()
	got := must(waiting.Execution(ctx))
	equal(t, []any{got.State, got.AttemptsStarted}, "[ready 0]")
}

func TestAFailedBulkCallFailsItsJobsButNotThoseThatMiddlewareKeptOut(t *testing.T) {
	for want, fail := range map[string]func() error{
		"Error: broken":  func() error { return errors.New("broken") },
		"panic: boom":    func() error { panic("boom") },
		"runtime.Goexit": func() error { runtime.Goexit(); return nil },
	} {
		fake, task := NewFake(), newTask[int, int]()
		worker := NewWorker(fake.Client, WorkerConfig{Logger: quiet})
		worker.Use(func(next Handler) Handler {
			return func(ctx context.Context, job *Job) (any, error) {
				if string(job.Payload) == "0" {
					return 7, nil
				}
				return next(ctx, job)
			}
		})
		task.RegisterBulk(worker, BulkOptions{}, func(_ context.Context, items numbers) error {
			for _, item := range items {
				if item.Args == 1 {
					item.Err = errors.New("its own")
				}
			}
			return fail()
		})
		var handles []*Handle[int]
		for i := 0; i < 4; i++ {
			handles = append(handles, must(task.Enqueue(ctx, fake.Client, i)))
		}
		contains(t, fake.RunAll(ctx, worker), "its own")
		for i, want := range []string{"7 <nil>", "its own", want, want} {
			contains(t, fmt.Sprint(handles[i].Result(ctx)), want)
		}
	}
}

func TestMiddlewareThatRunsOneJobAtATimeDoesNotBlockABulkCall(t *testing.T) {
	jobs, turn, calls := []*Job{{}, {}}, make(chan bool, 1), make(chan int)
	seatTogether(jobs)
	for _, job := range jobs {
		go func(job *Job) {
			turn <- true
			job.seat.join(job, func(items []any) { calls <- len(items) })
			<-turn
		}(job)
	}
	equal(t, []int{<-calls, <-calls}, "[1 1]")
}

func TestTheContextOfABulkCallEndsWithItsLastJob(t *testing.T) {
	first, endFirst := context.WithTimeout(WithJob(ctx, &Job{}), time.Hour)
	second, endSecond := context.WithTimeout(ctx, 2*time.Hour)
	call, cancel := untilAllEnd([]context.Context{first, second})
	defer cancel()
	endFirst()
	equal(t, fmt.Sprint(call.Deadline()), fmt.Sprint(second.Deadline()))
	equal(t, []any{call.Err(), JobFrom(call)}, "[<nil> <nil>]")
	endSecond()
	<-call.Done()
}
