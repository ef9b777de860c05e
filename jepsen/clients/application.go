// The Go application of a deployed chaos run. src/chaos/deployed/applications.rs describes its protocol.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"reflect"
	"strings"
	"time"

	"punctual"
	"punctual/api"
)

type arguments struct {
	ID string `json:"id"`
}

var task = punctual.NewTask[arguments, any]("work", punctual.Options{Queue: os.Args[1]})

func appendToLedger(job *punctual.Job, name string) error {
	key, _, isMember := strings.Cut(name, ".")
	if !isMember {
		return nil
	}
	ledger, err := os.OpenFile(key, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	defer ledger.Close()
	_, err = fmt.Fprintln(ledger, name, job.ExecutionID, job.FencingToken)
	return err
}

func work(ctx context.Context, job *punctual.Job, named arguments) (any, error) {
	fmt.Println("started", named.ID, job.ExecutionID)
	for ctx.Err() == nil {
		if _, err := os.Stat(named.ID); err != nil {
			if err := appendToLedger(job, named.ID); err != nil {
				return nil, err
			}
			fmt.Println("finished", named.ID, job.ExecutionID)
			return nil, nil
		}
		time.Sleep(100 * time.Millisecond)
	}
	return nil, ctx.Err()
}

func submit(client *punctual.Client, name string) {
	var options punctual.Options
	if strings.HasPrefix(name, "timed") {
		options.Timeout = 10 * time.Second
	}
	if key, _, isMember := strings.Cut(name, "."); isMember {
		// Set the field by reflection, so that this program also compiles with earlier libraries, which lack it.
		reflect.ValueOf(&options).Elem().FieldByName("Sequence").SetString(key)
	}
	if job, err := task.With(options).Enqueue(context.Background(), client, arguments{name}); err != nil {
		fmt.Println("failed", name, err)
	} else {
		fmt.Println("accepted", name, job.ID)
	}
}

// request makes one request for src/chaos/reorder, and returns its outcome.
func request(ctx context.Context, client *punctual.Client, method, path, body, ifNoneMatch string) any {
	given := api.Request{Method: method, Path: path}
	if body != "null" {
		given.Body = json.RawMessage(body)
	}
	if ifNoneMatch != "" {
		given.Header = http.Header{"If-None-Match": {ifNoneMatch}}
	}
	var refused *punctual.RefusedError
	if err := client.Call(ctx, given, nil); errors.As(err, &refused) {
		return refused.Status
	} else if err != nil {
		return err
	}
	return "ok"
}

func main() {
	client, err := punctual.NewClient(punctual.Config{})
	if err != nil {
		log.Fatal(err)
	}
	if len(os.Args) > 2 {
		if method := os.Getenv("ABANDONED_METHOD"); method != "" {
			ctx, cancel := context.WithCancel(context.Background())
			go func() {
				_, _ = io.Copy(io.Discard, os.Stdin)
				cancel()
			}()
			request(ctx, client, method, os.Args[2], os.Getenv("ABANDONED_BODY"), "")
		}
		fmt.Println(request(context.Background(), client, os.Args[1], os.Args[2], os.Args[3], os.Args[4]))
		return
	}
	go func() {
		for names := bufio.NewScanner(os.Stdin); names.Scan(); {
			// One goroutine submits all jobs of an input line in order, because separate goroutines would start in any
			// order.
			go func(line string) {
				for _, name := range strings.Fields(line) {
					submit(client, name)
				}
			}(names.Text())
		}
	}()
	worker := punctual.NewWorker(client, punctual.WorkerConfig{Slots: 10})
	task.Register(worker, work)
	log.Fatal(worker.Run(context.Background()))
}
