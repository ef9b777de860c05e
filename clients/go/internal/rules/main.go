// The driver of clients/tests/test_rules.py, which describes its commands.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"log"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"punctual"
	"punctual/api"
)

type command struct {
	Do             string
	Fake           bool
	Hooks          bool
	Queue, Confirm string
	Slots          int
	LeaseMS        time.Duration `json:"lease_ms"`
	TimeoutMS      time.Duration `json:"timeout_ms"`
	Jobs           []struct {
		Task, Text          string
		Name                string
		After               []string
		Fails, Cancel, Late bool
		RunIf               *api.RunIf `json:"run_if"`
		Otherwise           *api.Otherwise
		Repeat              *int
		Options             struct {
			UniqueKey    string         `json:"unique_key"`
			OnConflict   api.OnConflict `json:"on_conflict"`
			Priority     *int64
			NoSuchOption any `json:"no_such_option"`
		}
	}
}

type text struct {
	Text string `json:"text"`
}

func main() {
	var c command
	check(json.Unmarshal([]byte(os.Getenv("PUNCTUAL_COMMAND")), &c))
	switch c.Do {
	case "enqueue":
		enqueue(c)
	case "enqueue_lines":
		for client, lines := connect(0), bufio.NewScanner(os.Stdin); lines.Scan(); {
			handle, err := task("first").Enqueue(context.Background(), client, text{lines.Text()})
			check(err)
			say("id", handle.ID)
		}
	case "result":
		handle, err := task("first").Enqueue(context.Background(), connect(0), text{"x"})
		check(err)
		say("id", handle.ID)
		bufio.NewScanner(os.Stdin).Scan()
		ctx, cancel := context.WithTimeout(context.Background(), c.TimeoutMS*time.Millisecond)
		defer cancel()
		if _, err = handle.Result(ctx); err != nil {
			say("error", err.Error())
		}
	case "entry_points":
		say("names", []string{"Run"})
	case "serve":
		serve(c)
	case "dependencies":
		dependencies(c)
	case "work":
		work()
	}
}

func task(name string) punctual.Task[text, any] {
	return punctual.NewTask[text, any](name, punctual.Options{Queue: "rules"})
}

func enqueue(c command) {
	client := connect(c.TimeoutMS * time.Millisecond)
	if c.Fake {
		client = punctual.NewFake().Client
	}
	if c.Hooks {
		client.OnEnqueued(func(_ context.Context, job punctual.Enqueued) {
			printLine(map[string]any{"hook": "enqueued", "id": job.ID})
		})
	}
	for _, job := range c.Jobs {
		if job.Options.NoSuchOption != nil {
			say("skip", "the compiler rejects unknown options")
			continue
		}
		if job.Repeat != nil {
			job.Text = strings.Repeat(job.Text, *job.Repeat)
		}
		options := punctual.Options{UniqueKey: job.Options.UniqueKey, OnConflict: job.Options.OnConflict, Priority: job.Options.Priority}
		if handle, err := task(job.Task).With(options).Enqueue(context.Background(), client, text{job.Text}); err != nil {
			say("error", err.Error())
		} else {
			say("id", handle.ID)
		}
	}
}

func work() {
	type args struct {
		MS time.Duration `json:"work_ms"`
	}
	worker := punctual.NewWorker(connect(0), punctual.WorkerConfig{})
	conformance := punctual.NewTask[args, any]("conformance", punctual.Options{Queue: "conformance"})
	conformance.Register(worker, func(_ context.Context, _ *punctual.Job, args args) (any, error) {
		time.Sleep(args.MS * time.Millisecond)
		return nil, nil
	})
	check(worker.Run(context.Background()))
}

func printLine(fields map[string]any) { check(json.NewEncoder(os.Stdout).Encode(fields)) }

func serve(c command) {
	type args struct {
		Act string
		MS  time.Duration
	}
	config := punctual.WorkerConfig{Slots: c.Slots, Lease: c.LeaseMS * time.Millisecond, ConfirmSingly: c.Confirm == "singly"}
	worker := punctual.NewWorker(connect(0), config)
	probe := punctual.NewTask[args, int64]("probe", punctual.Options{Queue: c.Queue})
	probe.Register(worker, func(_ context.Context, _ *punctual.Job, args args) (int64, error) {
		switch time.Sleep(args.MS * time.Millisecond); args.Act {
		case "fail":
			return 0, errors.New("the payload asks for a failure")
		case "kill":
			self, err := os.FindProcess(os.Getpid())
			check(err)
			check(self.Kill())
		}
		return int64(args.MS), nil
	})
	worker.OnSucceeded(func(_ context.Context, job *punctual.Job, result any) {
		printLine(map[string]any{"hook": "succeeded", "id": job.ExecutionID, "result": result})
	})
	worker.OnFailed(func(_ context.Context, job *punctual.Job, _ error, final bool) {
		printLine(map[string]any{"hook": "failed", "id": job.ExecutionID, "final": final})
	})
	check(worker.Run(context.Background()))
}

// dependencies serves clients/tests/test_dependencies.py.
func dependencies(c command) {
	ctx, fake, client := context.Background(), punctual.NewFake(), connect(0)
	if c.Fake {
		client = fake.Client
	}
	var ran sync.Map
	worker := punctual.NewWorker(client, punctual.WorkerConfig{Slots: 20})
	step := punctual.NewTask[bool, any]("step", punctual.Options{Queue: c.Queue})
	step.Register(worker, func(_ context.Context, job *punctual.Job, fails bool) (any, error) {
		if ran.Store(job.ExecutionID, true); fails {
			return nil, punctual.NotRetryable(errors.New("the payload asks for a failure"))
		}
		return nil, nil
	})
	ids := map[string]string{}
	for _, isLate := range []bool{false, true} {
		for _, job := range c.Jobs {
			if job.Late != isLate {
				continue
			}
			body := api.SubmitExecution{
				Kind: api.Ptr("step"), Queue: &c.Queue, Payload: strconv.AppendBool(nil, job.Fails), RunIf: job.RunIf, Otherwise: job.Otherwise,
			}
			for _, parent := range job.After {
				body.After = append(body.After, ids[parent])
			}
			execution, err := client.SubmitExecution(ctx, "default", body, nil)
			check(err)
			ids[job.Name] = execution.ExecutionID
		}
		for _, job := range c.Jobs {
			if job.Cancel && job.Late == isLate {
				_, err := step.Handle(client, ids[job.Name]).Cancel(ctx)
				check(err)
			}
		}
		if c.Fake {
			_ = fake.RunAll(ctx, worker) // some jobs fail on purpose
		} else if !isLate {
			go func() { check(worker.Run(ctx)) }()
		}
		for name, id := range ids {
			execution, err := client.GetExecution(ctx, "default", id, &api.GetExecutionOptions{WaitMS: 60_000})
			check(err)
			if _, hasRun := ran.Load(id); isLate {
				printLine(map[string]any{"name": name, "state": execution.State, "ran": hasRun})
			}
		}
	}
}

func connect(timeout time.Duration) *punctual.Client {
	client, err := punctual.NewClient(punctual.Config{Timeout: timeout})
	check(err)
	return client
}

func say(name string, value any) {
	check(json.NewEncoder(os.Stdout).Encode(map[string]any{name: value}))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
