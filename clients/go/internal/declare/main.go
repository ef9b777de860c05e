// Synchronises the periodic tasks in PUNCTUAL_COMMAND, for clients/tests/test_writers.py.
package main

import (
	"context"
	"encoding/json"
	"log"
	"os"
	"time"

	"punctual"
	"punctual/api"
)

func main() {
	var command struct {
		Jobs    map[string]string
		Notify  *api.Notify
		Prune   bool
		Delete  string
		Timeout time.Duration
	}
	check(json.Unmarshal([]byte(os.Getenv("PUNCTUAL_COMMAND")), &command))
	client, err := punctual.NewClient(punctual.Config{Timeout: command.Timeout * time.Second})
	check(err)
	if command.Delete != "" {
		check(client.DeleteSchedule(context.Background(), "default", "shop.b", &api.DeleteScheduleOptions{IfMatch: command.Delete}))
	}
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
