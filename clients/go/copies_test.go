package punctual

import (
	"context"
	"encoding/json"
	"testing"
	"time"
)

// A snapshot test must clear the three times that come from the clock. No other field may vary.
func TestTheFakeRecordsTheSameInEachRun(t *testing.T) {
	snapshot := func() string {
		fake, task := NewFake(), NewTask[int, int]("double", Options{})
		worker := NewWorker(fake.Client, WorkerConfig{})
		task.Register(worker, func(_ context.Context, _ *Job, number int) (int, error) { return 2 * number, nil })
		first := must(task.With(Options{Delay: time.Minute, UniqueKey: "a", KeepLatest: true}).Enqueue(ctx, fake.Client, 1))
		batch := must(fake.Client.NewBatch(ctx, BatchOptions{OnSuccess: task.FollowUp(0)}))
		must(task.With(Options{Batch: batch, After: []string{first.ID}}).Enqueue(ctx, fake.Client, 2))
		must(batch.Seal(ctx))
		must(task.With(Options{Sequence: "a"}).Enqueue(ctx, fake.Client, 3))
		scheduled := must(task.Schedule(ctx, fake.Client, "ann", When{Cron: "@daily"}, 4))
		equal(t, task.Trigger(fake, "ann"), nil)
		equal(t, fake.RunAll(ctx, worker), nil)
		jobs := fake.Executions()
		equal(t, len(jobs), 5)
		for i := range jobs {
			jobs[i].DueAt, jobs[i].FinishedAt = nil, nil
		}
		ended := must(batch.Get(ctx))
		ended.EndedAt = nil
		return string(must(json.Marshal([]any{jobs, ended, scheduled, task.Calls(fake)})))
	}
	equal(t, snapshot(), snapshot())
}

// Programs pass these by value. `go vet` rejects this function once one of them holds a lock.
func TestValuesCanBeCopied(t *testing.T) {
	fake, task := NewFake(), NewTask[int, int]("double", Options{Queue: "a"})
	copies := func(task Task[int, int], _ Options, _ Config, _ WorkerConfig, _ When, _ Periodic, _ BatchOptions, _ FollowUp) {
		handle := *must(task.With(Options{Queue: "b"}).Enqueue(ctx, fake.Client, 1))
		equal(t, must(handle.Execution(ctx)).Queue, "b")
	}
	copies(task, Options{}, Config{}, WorkerConfig{}, When{}, Periodic{}, BatchOptions{}, task.FollowUp(0))
	equal(t, must(must(task.Enqueue(ctx, fake.Client, 1)).Execution(ctx)).Queue, "a")
}
