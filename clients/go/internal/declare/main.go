// Synchronises the periodic tasks in PUNCTUAL_COMMAND, for clients/tests/test_writers.py.
package main

import (
	"context"
	"encoding/json"
	"log"
	"os"

	"punctual"
	"punctual/api"
)

func main() {
	var command struct {
		Jobs   map[string]string
		Notify *api.Notify
		Prune  bool
	}
	check(json.Unmarshal([]byte(os.Getenv("PUNCTUAL_COMMAND")), &command))
	client, err := punctual.NewClient(punctual.Config{})
	check(err)
	worker := punctual.NewWorker(client, punctual.WorkerConfig{App: "shop"})
	for name, cron := range command.Jobs {
		task := punctual.NewTask[struct{}, any](name, punctual.Options{})
		task.Periodic(worker, punctual.Periodic{Cron: cron, Notify: command.Notify}, struct{}{})
	}
	_, err = worker.SyncSchedules(context.Background(), punctual.SyncOptions{Prune: command.Prune})
	check(err)
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
