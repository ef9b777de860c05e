package punctual

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"testing"
	"time"
)

// The test binary is also the program that gets the signal. Each job waits for a line on its input.
func init() {
	program, queue, _ := strings.Cut(os.Getenv("PUNCTUAL_TEST_PROGRAM"), " ")
	if program == "" {
		return
	}
	worker := NewWorker(must(NewClient(Config{})), WorkerConfig{})
	NewTask[int, int]("work", Options{Queue: queue}).Register(worker, func(context.Context, *Job, int) (int, error) {
		fmt.Println("running")
		_, err := fmt.Scanln(new(string))
		return 0, err
	})
	switch program {
	case "background":
		exitTime = time.Millisecond
		go worker.Run(ctx)
		time.Sleep(patience)
	case "handler":
		own := make(chan os.Signal, 1)
		signal.Notify(own, syscall.SIGTERM)
		go func() { fmt.Println(<-own) }()
	}
	fmt.Println(worker.Run(ctx))
	os.Exit(0)
}

func TestSIGTERMDrainsUnlessTheProgramHandlesSignals(t *testing.T) {
	for program, want := range map[string]string{"main": "<nil>", "background": "signal: terminated", "handler": "signal: killed"} {
		client, task := connect(nil), NewTask[int, int]("work", Options{Queue: "queue-" + randomID(), MaxAttempts: 1})
		command := exec.Command(os.Args[0])
		command.Env = append(os.Environ(), "PUNCTUAL_SERVER="+nodeURL, "PUNCTUAL_TEST_PROGRAM="+program+" "+task.defaults.Queue)
		input, output := must(command.StdinPipe()), bufio.NewReader(must(command.StdoutPipe()))
		handle := must(task.Enqueue(ctx, client, 1))
		equal(t, command.Start(), nil)
		defer command.Process.Kill()
		equal(t, must(output.ReadString('\n')), "running\n")
		equal(t, command.Process.Signal(syscall.SIGTERM), nil)
		if program == "handler" {
			equal(t, must(output.ReadString('\n')), "terminated\n")
		}
		fmt.Fprintln(input, "go")
		must(handle.Result(ctx))
		if program == "handler" {
			must(task.Enqueue(ctx, client, 2))
			equal(t, must(output.ReadString('\n')), "running\n")
			equal(t, command.Process.Kill(), nil)
		}
		equal(t, command.Wait(), want)
	}
}
