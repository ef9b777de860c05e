"""Runs `celery_app` in a tenant of its own, with real `celery worker` and `celery beat` processes."""

import contextlib
import json
import os
import secrets
import signal
import subprocess
import sys
import time

import celery_app
from conftest import HERE, PATIENCE, until

import punctual


class Site:
    def __init__(self, client, redis_url):
        self.client, self.tenant, self.processes = client, f"t{secrets.token_hex(6)}", []
        client.put_tenant(self.tenant, {})
        self.url = ";".join(f"{url.replace('http', 'punctual')}/{self.tenant}" for url in client.servers)
        self.settings = {}
        self.configure(broker_transport="punctual.celery:Transport", broker_url=self.url, result_backend=redis_url)
        self.redis = self.app.backend.client

    def configure(self, **settings):
        self.settings.update(settings)
        self.app = celery_app.create(self.tenant, self.settings)
        # A result's finalizer would contact Redis, even after it has stopped.
        self.app.backend.remove_pending_result = lambda result: None

    def start(self, *words, **options):
        environment = {**os.environ, "TEST_SETTINGS": json.dumps([self.tenant, self.settings]), "C_FORCE_ROOT": "1"}
        command = [sys.executable, "-m", "celery", "-q", "-A", "celery_app", *words]
        self.processes.append(subprocess.Popen(command, cwd=HERE, env=environment, start_new_session=True, **options))
        return self.processes[-1]

    def worker(self, pool="prefork", slots=2, *words, **options):
        return self.start("worker", f"--pool={pool}", f"-c{slots}", f"-nw{len(self.processes)}@test", *words, **options)

    def stop_softly(self, worker, results):
        """Lets these blocked tasks finish during the soft shutdown of a worker whose `stderr` is a pipe."""
        # The reply shows that the worker has heard from its children that the tasks have started.
        inspect = self.app.control.inspect(limit=1, timeout=PATIENCE)
        until(lambda: all(result.id in active for active in [str(inspect.active())] for result in results))
        worker.send_signal(signal.SIGQUIT)
        assert any(b"Soft Shutdown" in line for line in worker.stderr)
        # However slow the tasks are, a stopped worker cannot cancel them.
        if "--pool=prefork" in worker.args:
            worker.send_signal(signal.SIGSTOP)
        for result in results:
            self.unblock(result)
        until(lambda: all(result.ready() for result in results))
        time.sleep(1)  # for the children to pass their results on, which nothing shows
        worker.send_signal(signal.SIGCONT)
        worker.communicate(timeout=PATIENCE)

    def kill(self, process):
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()

    def close(self):
        for process in self.processes:
            if process.returncode is None:
                self.kill(process)

    def send(self, task, *arguments, **options):
        return self.app.tasks[task].apply_async(arguments, **options)

    def run(self, task, *arguments, **options):
        return self.send(task, *arguments, **options).get(PATIENCE)

    def starts(self, result):
        """The process id of each start."""
        return [int(pid) for pid in self.redis.lrange(f"starts:{result.id}", 0, -1)]

    def blocked(self, task="block", *arguments, **options):
        result = self.send(task, *arguments, **options)
        until(lambda: self.starts(result))
        return result

    def unblock(self, result):
        self.redis.set(f"go:{result.id}", 1)

    def echoed(self):
        return [task_id.decode() for task_id in self.redis.lrange(f"order:{self.tenant}", 0, -1)]

    def jobs(self, result=None, **filters):
        label = result and f"task_id={result.id}"
        listed = punctual.pages(self.client.list_executions, self.tenant, label=label, view="full", **filters)
        return sorted(listed, key=lambda job: job["created_at"])

    def outcomes(self, result, count=1):
        """Waits until this many jobs of the task have ended. Returns each one's state and its reason or error."""
        until(lambda: sum(bool(job["finished_at"]) for job in self.jobs(result)) >= count)
        return [outcome(job) for job in self.jobs(result)]


def outcome(job):
    if job["state"] == "dead_lettered":
        return f"dead: {job['attempts'][-1]['error']['type']}"
    return f"cancelled: {job['cancel']['reason']}" if job["state"] == "cancelled" else job["state"]
