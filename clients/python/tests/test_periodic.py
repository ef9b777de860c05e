"""Periodic tasks: replicas, rolling deploys, pauses and pruning."""

import os
import re
import socket
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import date

import pytest
from conftest import PATIENCE, adopt, serving, until

import punctual
from punctual import _cli, _periodic, testing


@pytest.fixture
def version(client, queue):
    """One version of an app, with a periodic task for each keyword."""

    def build(app_name=queue, **rules):
        app = punctual.App(app_name, client=client, queue=queue)
        for name, cron in rules.items():
            app.periodic(cron, time_zone="Europe/Berlin")(app.task(name=name)(lambda: None))
        return app

    return build


@pytest.fixture
def report(client, queue):
    return lambda: client.get_schedule("default", f"{queue}.report")


def outcome(app, **options):
    [only] = app.sync_schedules(**options).values()
    return only


def recheck(app):
    [only] = app._declared_schedules().sync(is_recheck=True).values()
    return only


def test_a_worker_creates_the_schedule_and_runs_it(app, client, queue):
    ran = threading.Event()

    @app.periodic("@yearly", name="yearly", arguments={"word": "rare"}, overlap="allow", max_attempts=2)
    @app.periodic(every=1, arguments={"word": "often"})
    async def Tick(word: str):
        if word == "often":
            ran.set()

    with serving(app.worker()):
        assert ran.wait(PATIENCE)
    app.sync_schedules()
    client.delete_schedule("default", f"{queue}.tick")
    yearly = client.get_schedule("default", f"{queue}.yearly")
    assert (yearly["kind"], yearly["overlap"]["policy"], yearly["retry"]["max_attempts"]) == ("Tick", "allow", 2)


def test_a_definition_after_the_workers_start_is_warned_about(app, queue, caplog):
    first = app.task(name="first")(lambda: None)
    with serving(app.worker()) as worker:
        first.enqueue().result(PATIENCE)
        assert "before run()" not in caplog.text and "define it first" not in caplog.text
        app.task(name="late")(lambda: None)
        app.periodic("@yearly")(first)
        worker.job("raw")(lambda job: None)
    app.task(name="afterwards")(lambda: None)
    assert all(text in caplog.text for text in ("task late was defined after", f"new schedule {queue}.first", "of 'raw'"))
    assert "afterwards" not in caplog.text


def test_replicas_that_start_together_write_once(version, report):
    for generation, cron in enumerate(["0 9 * * MON", "0 10 * * MON"], 1):
        with ThreadPoolExecutor(6) as threads:
            list(threads.map(outcome, [version(report=cron) for _ in range(6)]))
        assert (report()["generation"], report()["rule"]["cron"]) == (generation, cron)
        assert outcome(version(report=cron)) == "unchanged"


@pytest.mark.parametrize("cron", ["0 9 1 1 *", "0 10 1 1 *"])
@pytest.mark.parametrize("kept", ["kind queue rule labels", "kind queue rule"])
def test_a_worker_warns_of_a_schedule_that_a_manifest_manages(version, report, client, queue, caplog, kept, cron):
    version(report="0 9 1 1 *").sync_schedules()
    adopt(client, "default", f"{queue}.report", kept)
    app, before = version(report=cron, other="@yearly"), report()["generation"]
    with pytest.raises(punctual.Refused, match=f"{queue}.report: .*manages this object.*except {queue}.report$"):
        app.sync_schedules()
    client.delete_schedule("default", f"{queue}.other")
    with serving(app.worker()):
        until(lambda: f"schedule {queue}.report: a manifest manages it" in caplog.text)
        assert client.get_schedule("default", f"{queue}.other")["kind"] == "other"
        assert app.tasks["report"].enqueue().result(PATIENCE) is None
    assert report()["generation"] == before


def test_an_operators_pause_survives_a_change(version, report, client, queue):
    assert outcome(version(report="0 9 * * *")) == "created"
    client.pause_schedule("default", f"{queue}.report", {"reason": "incident"})
    assert outcome(version(report="0 10 * * *")) == "updated"
    assert report()["status"]["paused"]["reason"] == "incident"


def test_old_replicas_do_not_undo_a_deploy_but_a_rollback_wins_later(version, report, monkeypatch):
    first, second, third = (version(report=f"0 {hour} * * *") for hour in (1, 2, 3))
    assert [outcome(one) for one in (first, second, third)] == ["created", "updated", "updated"]
    assert [outcome(first), outcome(second), recheck(first), recheck(third)] == ["deferred"] * 3 + ["unchanged"]
    assert report()["rule"]["cron"] == "0 3 * * *"
    assert outcome(second, force=True) == "updated"
    assert recheck(third) == "deferred"
    monkeypatch.setattr(_periodic, "_age", lambda _: _periodic.ROLLOUT_SECONDS)
    assert recheck(first) == "updated"
    assert report()["rule"]["cron"] == "0 1 * * *"


def test_a_running_worker_leaves_an_operators_edit_and_deletion_alone(version, report, client, queue):
    app = version(report="0 9 * * *")
    app.sync_schedules()
    client.patch_schedule("default", f"{queue}.report", {"priority": 9})
    assert (recheck(app), report()["priority"]) == ("unchanged", 9)
    assert outcome(app) == "updated"
    client.delete_schedule("default", f"{queue}.report")
    recheck(app)
    with pytest.raises(punctual.Refused, match="schedule_not_found"):
        report()


def test_only_prune_removes_and_only_the_apps_own(version, client, queue):
    version(report="@daily", cleanup="@daily").sync_schedules()
    version(f"{queue}-other", cleanup="@daily").sync_schedules()
    client.put_schedule("default", f"{queue}.manual", {"rule": {"cron": "@daily"}})
    app = version(report="@daily")
    assert app.sync_schedules() == {f"{queue}.report": "unchanged"}
    assert app.sync_schedules(prune=True) == {f"{queue}.report": "unchanged", f"{queue}.cleanup": "deleted"}
    left = {one["schedule_id"] for one in client.list_schedules("default", prefix=queue)["items"]}
    assert left == {f"{queue}.report", f"{queue}.manual", f"{queue}-other.cleanup"}
    with pytest.raises(ValueError, match="named app"):
        version(None).sync_schedules(prune=True)


@pytest.mark.parametrize("cancel", [False, True])
def test_a_removed_task_is_warned_about_and_pruning_can_cancel_its_jobs(version, client, queue, caplog, cancel):
    version(report="@yearly").sync_schedules()
    client.trigger_schedule("default", f"{queue}.report")
    app = version()
    app.task(name="other")(lambda: None)
    with serving(app.worker()):
        until(lambda: f"schedule {queue}.report is not in this version" in caplog.text)
    assert app.sync_schedules(prune=True, cancel=cancel) == {f"{queue}.report": "deleted"}
    [job] = client.list_executions("default", queue=queue)["items"]
    assert (job["state"] == "cancelled", "1 of its jobs are open" not in caplog.text) == (cancel, cancel)


def test_the_commands_in_warnings_act_in_the_apps_tenant(client, node, queue, caplog):
    name, tenant = f"{queue}.report", queue
    client.put_tenant(tenant, {})
    for where in ("default", tenant):
        app = punctual.App(queue, client=client, queue=queue, tenant=where)
        app.periodic("@yearly")(app.task(name="report")(lambda: None))
        app.sync_schedules()
        client.trigger_schedule(where, name)

    def follow(words):
        [command] = re.findall(f"`punctual ({words}[^`]*)`", caplog.text)
        subprocess.run([os.environ["PUNCTUAL_BIN"], *command.split(), "--server", node], check=True)

    def states(where):
        return [job["state"] for job in client.list_executions(where, queue=queue)["items"]]

    emptied = punctual.App(queue, client=client, queue=queue, tenant=tenant)
    emptied._declared_schedules().warn_about_leftovers()
    follow("schedule delete")
    assert client.list_schedules(tenant)["items"] == []
    app.sync_schedules()
    client.trigger_schedule(tenant, name)
    emptied.sync_schedules(prune=True)
    follow("operation start cancel")
    until(lambda: set(states(tenant)) == {"cancelled"})
    assert states("default") == ["ready"] and client.get_schedule("default", name)


def test_a_strict_sync_fails_after_a_rollback(version):
    old = version(report="@daily")
    old.sync_schedules(), version(report="@weekly").sync_schedules()
    with pytest.raises(punctual.Error, match="--force"):
        _cli.run_sync(old, _cli._parser().parse_args(["sync", "tasks:app", "--strict"]))


def test_somebody_elses_schedule_is_taken_over_only_by_force(version, client, queue):
    client.put_schedule("default", f"{queue}.report", {"rule": {"cron": "@daily"}})
    with pytest.raises(punctual.Error, match="not created by this app"):
        version(report="@weekly").sync_schedules()
    assert outcome(version(report="@weekly"), force=True) == "updated"


def test_a_worker_with_an_invalid_rule_exits(version, queue):
    with pytest.raises(punctual.Refused, match=f"schedule {queue}.report: .*cron"):
        version(report="61 * * * *").run()


def test_a_chain_is_written_parents_first_passes_results_on_and_runs_on_every_host(app, client, queue):
    seen = []

    @app.periodic(after=[f"{queue}.rotate"], run_if="ended")
    def report() -> None:
        seen.append(punctual.current_job().parents[0]["result"]["succeeded"])

    @app.periodic("@yearly")
    def extract() -> date:
        return date(2030, 1, 2)

    @app.periodic(after=[extract])
    async def load() -> None:
        seen.append(extract.parent_result())

    @app.periodic(after=[load], each="host", max_parallel=1, max_failures=1)
    def rotate() -> None:
        seen.append(punctual.current_job().lease["host"])

    assert list(app.sync_schedules()) == [f"{queue}.{name}" for name in ("extract", "load", "rotate", "report")]
    assert set(app.sync_schedules().values()) == {"unchanged"}
    assert client.get_schedule("default", f"{queue}.rotate")["max_parallel"] == 1
    with serving(app.worker()):
        until(lambda: any(queue in host["queues"] for host in client.list_hosts("default")["items"]))
        client.trigger_schedule("default", f"{queue}.extract")
        until(lambda: len(seen) == 3)
    assert seen == [date(2030, 1, 2), socket.gethostname(), 1]


def test_a_periodic_task_passes_on_the_options_of_its_chain(app, client, queue):
    @app.periodic(after=["extract", "clean"], run_if="ended", parents_within=3600, include_upstream=True, long_history=True)
    def tidy() -> None: ...

    assert app._schedules[f"{queue}.tidy"].items() >= {"parents_within": "3600000ms", "include_upstream": True}.items()
    assert app._schedules[f"{queue}.tidy"]["long_history"] is True


def test_mistakes_with_parents_name_the_fix():
    app = punctual.App(client=testing.FakeClient())
    extract = app.periodic(after=["app.load"])(app.task(name="extract")(lambda: 1))
    app.periodic(after=[extract])(app.task(name="load")(lambda: None))
    with pytest.raises(punctual.Error, match=r"cycle: app\.\w+ -> app\.\w+ -> app"):
        app.sync_schedules()
    with pytest.raises(ValueError, match="plain, because it is not periodic"):
        app.periodic(after=[app.task(name="plain")(lambda: None)])
    with pytest.raises(TypeError, match="takes a list"):
        app.periodic(after="app.load")

    def result_with(*parents):
        with testing.running(testing.make_job(parents=list(parents))):
            return extract.parent_result()

    assert result_with(testing.make_parent(extract, 5)) == 5
    for parents, words in [
        ([], "did not run after"),
        ([testing.make_parent(extract, state="expired")], "because it is expired"),
        ([{**testing.make_parent(extract), "truncated": True}], "too large"),
    ]:
        with pytest.raises(punctual.ResultUnavailable, match=words):
            result_with(*parents)
