// Submits jobs from 16 goroutines, whatever happens to the nodes, and prints their ids: load QUEUE COUNT WORK_MS.
// SIGTERM ends it early, after the submissions in flight.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"punctual"
)

func main() {
	client, err := punctual.NewClient(punctual.Config{Timeout: 3 * time.Minute})
	if err != nil {
		log.Fatal(err)
	}
	count, _ := strconv.ParseInt(os.Args[2], 10, 64)
	workMS, _ := strconv.ParseInt(os.Args[3], 10, 64)
	task := punctual.NewTask[map[string]int64, any]("work", punctual.Options{Queue: os.Args[1]})
	running, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	var started atomic.Int64
	var callers sync.WaitGroup
	for i := 0; i < 16; i++ {
		callers.Add(1)
		go func() {
			defer callers.Done()
			for running.Err() == nil && started.Add(1) <= count {
				handle, err := task.Enqueue(context.Background(), client, map[string]int64{"work_ms": workMS})
				if err != nil {
					log.Fatal(err)
				}
				fmt.Println(handle.ID)
				time.Sleep(10 * time.Millisecond) // keeps the number of executions small on a fast machine
			}
		}()
	}
	callers.Wait()
}
