package punctual

import (
	"context"
	"fmt"
	"log"
	"strings"
	"testing"
	"time"

	"punctual/api"
)

func TestAWorkerWritesAndRunsItsPeriodicTasks(t *testing.T) {
	client, extract, load := connect(nil), newTask[int, int](), newTask[int, int]()
	worker, loaded := NewWorker(client, WorkerConfig{App: "a" + randomID(), Logger: quiet}), make(chan int, 100)
	parent := extract.Periodic(worker, Periodic{Every: time.Second}, 20)
	load.Periodic(worker, Periodic{After: []string{parent}}, 1)
	extract.Register(worker, func(_ context.Context, _ *Job, i int) (int, error) { return 2 * i, nil })
	load.Register(worker, func(_ context.Context, job *Job, i int) (int, error) {
		loaded <- i + must(extract.ParentResult(job, parent))
		return 0, nil
	})
	start(t, worker)
	equal(t, <-loaded, 41)
	must(client.PauseSchedule(ctx, "default", parent, nil, nil))
}

func TestAPeriodicTaskPassesOnTheOptionsOfItsChain(t *testing.T) {
	client, task := connect(nil), newTask[int, int]()
	worker := NewWorker(client, WorkerConfig{App: "a" + randomID(), Logger: quiet})
	parents := []string{
		task.Periodic(worker, Periodic{Name: "a", Cron: "0 2 29 2 *"}, 1),
		task.Periodic(worker, Periodic{Name: "b", Cron: "30 2 29 2 *"}, 1),
	}
	when := Periodic{After: parents, ParentsWithin: time.Hour, IncludeUpstream: true}
	child := task.With(Options{RunIf: api.RunIfEnded}).Periodic(worker, when, 1)
	must(worker.SyncSchedules(ctx, SyncOptions{}))
	stored := must(client.GetSchedule(ctx, "default", child, nil))
	equal(t, []any{*stored.ParentsWithin, *stored.IncludeUpstream}, "[1h true]")
}

func TestARollingDeployKeepsTheNewerDefinitionAndWarnsAboutARename(t *testing.T) {
	client, app, task := connect(nil), "a"+randomID(), newTask[int, int]()
	var warnings strings.Builder
	sync := func(name, cron string, options SyncOptions) string {
		warnings.Reset()
		worker := NewWorker(client, WorkerConfig{App: app, Logger: log.New(&warnings, "", 0)})
		task.Periodic(worker, Periodic{Name: name, Cron: cron, Overlap: api.OverlapAllow}, 1)
		outcomes := must(worker.SyncSchedules(ctx, options))
		return strings.Join([]string{outcomes[app+".a"], outcomes[app+".b"]}, ",")
	}
	const older, newer = "0 0 29 2 *", "0 1 29 2 *"
	equal(t, []string{sync("a", older, SyncOptions{}), sync("a", older, SyncOptions{})}, "[created, unchanged,]")
	must(client.PauseSchedule(ctx, "default", app+".a", nil, nil))
	equal(t, []string{sync("a", newer, SyncOptions{}), sync("a", older, SyncOptions{})}, "[updated, deferred,]")
	contains(t, warnings.String(), "with Force")
	equal(t, sync("a", older, SyncOptions{Force: true}), "updated,")
	equal(t, must(client.GetSchedule(ctx, "default", app+".a", nil)).Status.State, "paused")

	must(client.ResumeSchedule(ctx, "default", app+".a", nil, nil))
	must(client.TriggerSchedule(ctx, "default", app+".a", nil, nil))
	equal(t, sync("b", older, SyncOptions{}), "undeclared,created")
	contains(t, warnings.String(), app+".a is not declared here")
	equal(t, sync("b", older, SyncOptions{Prune: true}), "deleted,unchanged")
	contains(t, warnings.String(), "leaves 1 unfinished")
	run := must(client.TriggerSchedule(ctx, "default", app+".b", nil, nil))
	equal(t, sync("a", older, SyncOptions{Prune: true, Cancel: true}), "created,deleted")
	_, err := task.Handle(client, *run.ExecutionID).Result(ctx)
	contains(t, err, "ended as cancelled")
}

// logLines is a Logger that a test can wait for.
type logLines chan string

func (l logLines) Printf(format string, values ...any) { l <- fmt.Sprintf(format, values...) }

func TestAWorkerWarnsOfAScheduleThatAManifestManages(t *testing.T) {
	for _, keepsLabels := range []bool{true, false} {
		client, task, lines := connect(nil), newTask[int, int](), make(logLines, 100)
		worker := NewWorker(client, WorkerConfig{App: "a" + randomID(), Logger: lines})
		task.Register(worker, func(_ context.Context, _ *Job, i int) (int, error) { return i, nil })
		yearly := Periodic{Cron: "0 9 1 1 *", TimeZone: "UTC"}
		id := task.Periodic(worker, yearly, 1)
		must(worker.SyncSchedules(ctx, SyncOptions{}))
		stored := must(client.GetSchedule(ctx, "default", id, nil))
		spec := map[string]any{"rule": stored.Rule}
		if keepsLabels {
			spec["labels"] = stored.Labels
		}
		manifests := []any{map[string]any{"kind": "Schedule", "name": "default/" + id, "spec": spec}}
		body, plan := map[string]any{"collection": worker.config.App, "manifests": manifests, "adopt": true}, api.Plan{}
		equal(t, client.Call(ctx, api.Request{Method: "POST", Path: "/v1/plans", Body: body}, &plan), nil)
		until(t, func() bool {
			return must(client.ApplyPlan(ctx, plan.PlanID, api.PlanDecision{PlanHash: plan.PlanHash}, nil)).Status == "succeeded"
		})
		yearly.Name = "other"
		other := task.Periodic(worker, yearly, 1)
		_, err := worker.SyncSchedules(ctx, SyncOptions{})
		equal(t, codeOf(err), "managed_by_manifest")
		contains(t, err, "except "+id)
		equal(t, client.DeleteSchedule(ctx, "default", other, nil), nil)
		stop := start(t, worker)
		until(t, func() bool {
			_, err := client.GetSchedule(ctx, "default", other, nil)
			return err == nil
		})
		contains(t, <-lines, "a manifest manages the schedule "+id)
		equal(t, must(must(task.Enqueue(ctx, client, 7)).Result(ctx)), 7)
		stop()
	}
}

func TestADefinitionAfterTheWorkersStartIsWarnedAbout(t *testing.T) {
	client, first, late, lines := connect(nil), newTask[int, int](), newTask[int, int](), make(logLines, 100)
	worker := NewWorker(client, WorkerConfig{App: "a" + randomID(), NoSync: true, Logger: lines})
	first.Register(worker, func(_ context.Context, _ *Job, i int) (int, error) { return i, nil })
	stop := start(t, worker)
	must(must(first.Enqueue(ctx, client, 1)).Result(ctx))
	equal(t, len(lines), 0)
	late.Register(worker, nil)
	id := first.Periodic(worker, Periodic{Cron: "@yearly"}, 1)
	stop()
	newTask[int, int]().Register(worker, nil)
	close(lines)
	contains(t, <-lines, late.name)
	contains(t, <-lines, id)
	equal(t, <-lines, "")
}

func TestRunReturnsForAPeriodicTaskThatCannotWork(t *testing.T) {
	client, app, yearly := connect(nil), "a"+randomID(), Periodic{Cron: "@yearly", Name: "taken"}
	must(client.PutSchedule(ctx, "default", app+".taken", api.Schedule{Rule: api.Rule{Cron: &yearly.Cron}}, nil))
	for want, c := range map[string]struct {
		app     string
		when    Periodic
		options Options
	}{
		"WorkerConfig.App":      {"", yearly, Options{}},
		"exactly one":           {app, Periodic{}, Options{}},
		"apply only to Enqueue": {app, yearly, Options{UniqueKey: "a"}},
		"/rule/cron":            {app, Periodic{Cron: "soon"}, Options{}},
		"did not create":        {app, yearly, Options{}},
	} {
		worker, task := NewWorker(client, WorkerConfig{App: c.app, Logger: quiet}), newTask[int, int]().With(c.options)
		task.Register(worker, nil)
		task.Periodic(worker, c.when, 0)
		contains(t, worker.Run(ctx), want)
	}
}
