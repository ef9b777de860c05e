// This program runs a worker with an outbox relay, for ../tests/test_relay.py.
//
// Usage: relay DRIVER DATABASE [--monitor NAME]
package main

import (
	"context"
	"database/sql"
	"log"
	"os"

	_ "github.com/jackc/pgx/v4/stdlib"
	_ "github.com/lib/pq"

	"punctual"
)

func main() {
	db, err := sql.Open(os.Args[1], os.Args[2])
	if err != nil {
		log.Fatal(err)
	}
	client, err := punctual.NewClient(punctual.Config{})
	if err != nil {
		log.Fatal(err)
	}
	relay := &punctual.RelayConfig{DB: db}
	if len(os.Args) > 4 {
		relay.Monitor = os.Args[4]
	}
	worker := punctual.NewWorker(client, punctual.WorkerConfig{Queues: []string{"idle"}, Relay: relay})
	worker.Register("idle", func(context.Context, *punctual.Job) (any, error) { return nil, nil })
	if err := worker.Run(context.Background()); err != nil {
		log.Fatal(err)
	}
}
