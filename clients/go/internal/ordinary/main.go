// This program makes the calls of a typical application. scripts/checks/next-server runs it against a server whose
// responses have unknown fields, to check that the library will work with later releases.
package main

import (
	"context"
	"errors"
	"log"
	"time"

	"punctual"
	"punctual/api"
)

var (
	ctx    = context.Background()
	double = punctual.NewTask[int, int]("go_double", punctual.Options{Queue: "go", ConcurrencyKey: "go", KeyLimit: 2})
	follow = punctual.NewTask[int, int]("go_follow", punctual.Options{Queue: "go"})
)

func main() {
	client := must(punctual.NewClient(punctual.Config{Timeout: 2 * time.Minute}))
	worker := punctual.NewWorker(client, punctual.WorkerConfig{App: "go"})
	double.Register(worker, func(_ context.Context, job *punctual.Job, number int) (int, error) {
		job.Log("working")
		if number < 0 {
			return 0, punctual.NotRetryable(errors.New("negative"))
		}
		return 2 * number, job.SetProgress(1)
	})
	follow.Register(worker, func(_ context.Context, job *punctual.Job, _ int) (int, error) {
		return double.ParentResult(job, job.Parents[0].ExecutionID)
	})
	double.Periodic(worker, punctual.Periodic{Cron: "0 9 * * MON"}, 1)
	running, stop := context.WithCancel(ctx)
	ended := make(chan error)
	go func() { ended <- worker.Run(running) }()

	jobs(client)
	schedules(client)
	equal(must(worker.SyncSchedules(ctx, punctual.SyncOptions{}))["go.go_double"], "unchanged")
	stop()
	equal(<-ended == nil, true)
}

func jobs(client *punctual.Client) {
	first := must(double.Enqueue(ctx, client, 21))
	equal(must(first.Result(ctx)), 42)
	equal(must(must(follow.With(punctual.Options{After: []string{first.ID}}).Enqueue(ctx, client, 0)).Result(ctx)), 42)
	var failed *punctual.TaskFailedError
	_, err := must(double.Enqueue(ctx, client, -1)).Result(ctx)
	equal(errors.As(err, &failed), true)
	var refused *punctual.RefusedError
	_, err = double.Handle(client, "missing").Execution(ctx)
	equal(errors.As(err, &refused), true)
	later := must(double.With(punctual.Options{Delay: time.Hour, UniqueKey: "go"}).Enqueue(ctx, client, 1))
	must(later.Cancel(ctx))
	equal(must(later.Execution(ctx)).State, api.ExecutionStateCancelled)

	batch := must(client.NewBatch(ctx, punctual.BatchOptions{OnSuccess: double.FollowUp(0)}))
	must(double.With(punctual.Options{Batch: batch}).Enqueue(ctx, client, 1))
	must(batch.Seal(ctx))
	equal(must(batch.Wait(ctx)).State, "succeeded")
	equal(must(must(double.With(punctual.Options{Sequence: "go"}).Enqueue(ctx, client, 2)).Result(ctx)), 4)
	equal(len(must(client.ListExecutions(ctx, "default", nil)).Items) > 0, true)
}

func schedules(client *punctual.Client) {
	when := punctual.When{Cron: "0 8 * * MON"}
	equal(must(double.Schedule(ctx, client, "user", when, 1)).Outcome, "created")
	equal(must(double.ScheduleMany(ctx, client, []punctual.ScheduleRow[int]{{Key: "user", When: when, Args: 1}}))["unchanged"], 1)
	equal(must(double.PauseSchedule(ctx, client, "user")).State, "paused")
	equal(must(double.ResumeSchedule(ctx, client, "user")).State, "active")
	equal(must(double.GetSchedule(ctx, client, "user")).Key, "user")
	equal(must(double.Unschedule(ctx, client, "user")), true)
	must(client.PutSchedule(ctx, "default", "go", api.Schedule{Rule: api.Rule{Cron: &when.Cron}}, nil))
	read := must(client.GetSchedule(ctx, "default", "go", nil))
	read.Priority = api.Ptr[int64](7)
	equal(*must(client.PutSchedule(ctx, "default", "go", *read, nil)).Priority, 7)
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return value
}

func equal[T comparable](got, want T) {
	if got != want {
		log.Panicf("got %v, want %v", got, want)
	}
}
