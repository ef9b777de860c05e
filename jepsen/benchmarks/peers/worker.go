// The worker of single_attempt.py.
package main

import (
	"context"
	"log"

	"punctual"
)

func main() {
	client, err := punctual.NewClient(punctual.Config{})
	if err != nil {
		log.Fatal(err)
	}
	type args struct{ Text string }
	worker := punctual.NewWorker(client, punctual.WorkerConfig{Slots: 50})
	noop := punctual.NewTask[args, any]("noop", punctual.Options{Queue: "bench"})
	noop.Register(worker, func(context.Context, *punctual.Job, args) (any, error) { return nil, nil })
	if err := worker.Run(context.Background()); err != nil {
		log.Fatal(err)
	}
}
