"""Django projects as they are deployed: the guide, PostgreSQL and its restart, the outbox, processes and reloading."""

import os
import re
import shutil
import signal
import subprocess
import sys

import django
import pytest
from conftest import HERE, PATIENCE, free_port, until
from django.db import connection, transaction
from django_site import PROJECT, Site, finished, with_options
from postgres import Postgres

import punctual

pytestmark = [pytest.mark.django, pytest.mark.extended]


@pytest.fixture(scope="module")
def postgres():
    with Postgres() as server:
        yield server


def database(postgres, **more):
    place = {"NAME": "postgres", "USER": "postgres", "HOST": "127.0.0.1", "PORT": postgres.port}
    return {"ENGINE": "django.db.backends.postgresql", **place, **more}


def test_a_new_project_follows_the_guide_and_survives_a_restart(postgres, node, client, tmp_path):
    guide = (HERE.parent / "django.md").read_text()
    create, start = re.findall(r"```sh\n(.*?)```", guide, re.S)
    settings, tasks, caller = re.findall(r"```python\n(.*?)```", guide, re.S)
    [expected] = re.findall(r"```text\n(.*?)```", guide, re.S)
    variables = {"PUNCTUAL_SERVER": node, "PGHOST": "127.0.0.1", "PGPORT": postgres.port, "PGUSER": "postgres"}
    variables["PATH"] = os.pathsep.join([os.path.dirname(sys.executable), os.environ["PATH"]])
    place = {"cwd": tmp_path, "env": {**os.environ, **variables}}

    def run(*words):
        return subprocess.run(words, check=True, stdout=subprocess.PIPE, text=True, timeout=PATIENCE, **place).stdout

    def has_counted(users):
        runs = client.list_executions("default", kind="shop.tasks.count_users", state="succeeded", view="full")["items"]
        return users in [one["result"] for one in runs]

    for line in create.splitlines():
        if not line.startswith(("pip ", "punctual ")):
            run(*line.partition("#")[0].split())
    with open(tmp_path / "mysite/settings.py", "a") as file:
        file.write(settings)
    (tmp_path / "shop/tasks.py").write_text(
        tasks if django.VERSION >= (6, 0) else tasks.replace("django.tasks", "django_tasks")
    )
    migrate, work = start.splitlines()
    run(*migrate.split())
    worker = subprocess.Popen(work.split(), **place)
    try:
        assert run("python", "manage.py", "shell", "-c", caller).endswith(expected)
        until(lambda: has_counted(1))
        postgres.restart()
        assert run("python", "manage.py", "shell", "-c", caller.replace('"ann"', '"bob"')).endswith(expected)
        until(lambda: has_counted(2))
        worker.terminate()
        assert worker.wait(PATIENCE) == 0
    finally:
        worker.kill()
        worker.wait()


@pytest.mark.parametrize(
    ("settings", "flag"),
    [({"CONN_MAX_AGE": None}, "--slots=1"), ({"OPTIONS": {"pool": {"min_size": 1}}}, "--processes=1")],
    ids=["persistent", "pool in a child process"],
)
def test_no_job_fails_on_a_connection_from_before_a_restart(settings, flag, postgres, node):
    with Site(node, database(postgres, **settings)) as site:
        from shop import tasks

        site.worker(flag, "--no-sync")
        for task in (tasks.query, tasks.query_async):
            assert finished(task.enqueue()).return_value == 1
            postgres.restart()
            assert finished(task.enqueue()).return_value == 1
        result = finished(tasks.succeed_in_second_attempt.enqueue())
        assert result.return_value[1] == result.worker_ids[1]


def test_no_job_of_the_plain_worker_fails_after_a_restart(postgres, node):
    with Site(node, database(postgres, CONN_MAX_AGE=None)) as site:
        site.start("-m", "punctual", "worker", "billing.tasks:app", "--slots=1", "--no-sync")
        for _ in range(2):
            assert [site.run_app_task(kind) for kind in ("app_query", "app_query_async")] == [1, 1]
            postgres.restart()


def test_the_outbox_from_its_migration_to_the_result(postgres, node):
    with Site(node, database(postgres), ENQUEUE="outbox") as site:
        from shop import tasks

        assert site.manage("migrate", "punctual", "zero")[0] == 0
        code, output = site.manage("punctual_worker", "--no-sync")
        assert code == 1 and "run manage.py migrate" in output, output
        assert site.manage("migrate")[0] == 0
        with with_options(site, SERVER=f"127.0.0.1:{free_port()}"), transaction.atomic():
            kept = tasks.echo.enqueue("kept")
            with pytest.raises(ValueError, match="payload"):
                tasks.echo.enqueue("x" * 300_000)
            with pytest.raises(KeyError), transaction.atomic():
                tasks.echo.enqueue("rolled back")
                raise KeyError
        assert tasks.echo.get_result(kept.id) == kept
        code, output = site.manage("punctual_worker", "--no-relay", "--monitor-outbox", "shop")
        assert code == 1 and "also pass --relay" in output, output
        worker = site.worker("--no-sync", "--monitor-outbox", "shop")
        assert finished(kept).return_value == [["kept"], {}]
        until(lambda: site.client.list_schedules(site.tenant, queue="outbox-relay-shop")["items"])
        postgres.restart()
        connection.close()
        assert finished(tasks.echo.enqueue("later")).return_value == [["later"], {}]
        succeeded, ready = (
            [one for one in site.executions(state=state) if one["queue"] != "outbox-relay-shop"]
            for state in ("succeeded", "ready")
        )
        assert len(succeeded) == 2 and not ready
        worker.terminate()
        assert worker.wait(PATIENCE) == 0


def test_reloading_lets_jobs_finish_and_survives_broken_code(node, tmp_path):
    directory, log = shutil.copytree(PROJECT, tmp_path / "project"), tmp_path / "log"
    source = (directory / "shop/tasks.py").read_text()

    def edit(path, text):
        (tmp_path / "edited").write_text(text)
        (tmp_path / "edited").replace(directory / path)

    def running(name):
        result = tasks.version.enqueue(str(tmp_path / name))
        until(lambda: result.refresh() or result.status == "RUNNING")
        return result

    with Site(node, directory=directory) as site, open(log, "w") as output:
        from shop import tasks

        supervisor = site.worker("--reload", "--no-sync", stderr=output)
        old = running("edited code")
        edit("shop/tasks.py", source.replace('"first"', '"second"'))
        until(lambda: "tasks.py changed" in log.read_text())
        (tmp_path / "edited code").touch()
        assert finished(old).return_value[0] == "first"
        until(lambda: finished(tasks.version.enqueue()).return_value[0] == "second")

        edit("billing/models.py", "def broken(")
        until(lambda: "starts again when the code changes" in log.read_text())
        edit("billing/models.py", (PROJECT / "billing/models.py").read_text())
        last = running("signalled")
        supervisor.send_signal(signal.SIGINT)
        until(lambda: any(one["draining"] for one in punctual.pages(site.client.list_workers)))
        (tmp_path / "signalled").touch()
        assert supervisor.wait(PATIENCE) == 0
        assert finished(last).return_value[0] == "second"


def test_the_worker_drains_when_its_supervisor_is_killed(node):
    with Site(node) as site:
        from shop import tasks

        supervisor = site.worker("--reload", "--no-sync", stderr=subprocess.PIPE, text=True)
        assert finished(tasks.echo.enqueue()).status == "SUCCESSFUL"
        supervisor.kill()
        # The pipe closes when the worker, which inherited it, has exited.
        assert re.search(r"worker \S+ stopped", supervisor.communicate(timeout=PATIENCE)[1])


def test_the_supervisor_drains_without_a_signal_as_on_windows(node, tmp_path):
    directory = shutil.copytree(PROJECT, tmp_path / "project")
    with open(directory / "shop/tasks.py", "a") as file:
        file.write("import subprocess, punctual.django._reload\npunctual.django._reload._HAS_SIGTERM = False\n")
        file.write("subprocess.Popen.terminate = subprocess.Popen.kill\n")
    with Site(node, directory=directory) as site:
        from shop import tasks

        supervisor = site.worker("--reload", "--no-sync", stderr=subprocess.PIPE, text=True)
        result = tasks.version.enqueue(str(tmp_path / "proceed"))
        finished(tasks.echo.enqueue())
        supervisor.send_signal(signal.SIGINT)
        assert any("is draining" in line for line in supervisor.stderr)
        (tmp_path / "proceed").touch()
        assert (supervisor.wait(PATIENCE), finished(result).status) == (0, "SUCCESSFUL")
