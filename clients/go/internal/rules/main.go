// The driver of clients/tests/test_rules.py, which describes its commands.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"log"
	"os"
	"strings"
	"time"

	"punctual"
	"punctual/api"
)

type command struct {
	Do        string
	Fake      bool
	TimeoutMS time.Duration `json:"timeout_ms"`
	Jobs      []struct {
		Task, Text string
		Repeat     *int
		Options    struct {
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
