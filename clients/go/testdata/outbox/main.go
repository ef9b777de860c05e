// Uses the outbox through real drivers, for outbox_test.go: outbox DATABASE QUEUE TEXT. It prints the id and the payload of each
// committed job. It is outside the module's packages, so that the library has no dependency.
package main

import (
	"context"
	"database/sql"
	"fmt"
	"os"

	"github.com/jackc/pgx/v4"
	_ "github.com/jackc/pgx/v4/stdlib"
	_ "github.com/lib/pq"

	"punctual"
)

func main() {
	ctx, database := context.Background(), os.Args[1]
	client := must(punctual.NewClient(punctual.Config{OutboxTable: "public.punctual_outbox"}))
	task := punctual.NewTask[[]string, string]("echo", punctual.Options{Queue: os.Args[2]})
	must(must(sql.Open("postgres", database)).Exec(client.OutboxSchema()))
	for _, commits := range []bool{true, false} {
		add := func(driver string, tx punctual.Tx, traceparent string) {
			if _, err := task.EnqueueTx(ctx, client, tx, make([]string, 100_000)); err == nil {
				panic("the outbox accepted a payload that the server rejects")
			}
			id := must(task.With(punctual.Options{Traceparent: traceparent}).EnqueueTx(ctx, client, tx, []string{driver, os.Args[3] + "\x00"}))
			if commits {
				fmt.Println(id, driver, traceparent)
			}
		}
		for _, driver := range []string{"postgres", "pgx"} {
			tx := must(must(sql.Open(driver, database)).Begin())
			add(driver, tx, "")
			must(0, map[bool]func() error{true: tx.Commit, false: tx.Rollback}[commits]())
		}
		for _, protocol := range []string{"&prefer_simple_protocol=false", "&prefer_simple_protocol=true"} {
			tx := must(must(pgx.Connect(ctx, database+protocol)).Begin(ctx))
			add(protocol, punctual.Pgx(tx.Exec), "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01")
			must(0, map[bool]func(context.Context) error{true: tx.Commit, false: tx.Rollback}[commits](ctx))
		}
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
