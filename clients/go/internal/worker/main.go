// The worker that tests start. It works for as long as the payload says, as "punctual worker test --help" describes.
// PUNCTUAL_JOURNAL names a file that gets a line when a job begins and when it ends.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"punctual"
)

func main() {
	client, err := punctual.NewClient(punctual.Config{})
	check(err)
	config := punctual.WorkerConfig{Slots: number("PUNCTUAL_SLOTS"), Lease: time.Duration(number("PUNCTUAL_LEASE")) * time.Second}
	worker := punctual.NewWorker(client, config)
	// A task without a name gets the jobs of every kind.
	punctual.NewTask[work, any]("", punctual.Options{Queue: os.Getenv("PUNCTUAL_QUEUE")}).Register(worker, run)
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	check(worker.Run(ctx))
}

type work struct {
	MS       int64           `json:"work_ms"`
	Fail     bool            `json:"fail"`
	GiveBack bool            `json:"give_back"`
	Block    bool            `json:"block"`
	Progress json.RawMessage `json:"progress"`
}

func run(ctx context.Context, job *punctual.Job, args work) (any, error) {
	note("begin", job)
	check(job.SetProgress("working"))
	if args.Progress != nil {
		if err := job.SetProgress(args.Progress); err != nil {
			log.Print(err)
		}
	}
	if args.Block {
		ctx = context.Background()
	}
	select {
	case <-ctx.Done():
		note("stop", job)
		return nil, ctx.Err()
	case <-time.After(time.Duration(args.MS) * time.Millisecond):
		note("end", job)
	}
	if args.GiveBack {
		return nil, punctual.GiveBack(0)
	}
	if args.Fail {
		return nil, errors.New("the payload asks for a failure")
	}
	return map[string]int64{"worked_ms": args.MS}, nil
}

func note(what string, job *punctual.Job) {
	if path := os.Getenv("PUNCTUAL_JOURNAL"); path != "" {
		journal, err := os.OpenFile(path, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
		check(err)
		defer journal.Close()
		fmt.Fprintln(journal, what, job.ExecutionID, job.Attempt)
	}
}

func number(variable string) int {
	value, _ := strconv.Atoi(os.Getenv(variable))
	return value
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
