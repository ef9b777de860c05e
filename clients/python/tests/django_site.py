"""Fixtures that run django_project: its workers in other processes, and its web side in this one."""

import json
import os
import secrets
import subprocess
import sys

import django
from conftest import HERE, PATIENCE, until
from django.db import connections
from django.test import override_settings

import punctual

PROJECT = HERE / "django_project"
BACKEND = "punctual.django.backend.PunctualBackend"
SQLITE = {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}


class Site:
    """The project with a tenant of its own. Workers serve all tenants, so only one site at a time may have workers."""

    def __init__(self, node, database=SQLITE, directory=PROJECT, **options):
        self.client, self.tenant = punctual.Client(node, timeout=PATIENCE), f"t{secrets.token_hex(6)}"
        self.client.put_tenant(self.tenant, {})
        self.directory, self.processes = directory, []
        options = {"SERVER": node, "TENANT": self.tenant, "TIMEOUT": PATIENCE, **options}
        backend = {"BACKEND": BACKEND, "QUEUES": ["default", "mail", "unserved"], "OPTIONS": options}
        self.settings = {"DATABASES": {"default": database}, "TASKS": {"default": backend}}

    def __enter__(self):
        os.environ.update(SITE=json.dumps(self.settings), DJANGO_SETTINGS_MODULE="mysite.settings")
        if str(PROJECT) not in sys.path:
            sys.path.insert(0, str(PROJECT))
            django.setup()
        self._override = override_settings(TASKS=self.settings["TASKS"])
        self._override.enable()
        database = connections.configure_settings(json.loads(os.environ["SITE"])["DATABASES"])["default"]
        connections["default"] = django.db.utils.load_backend(database["ENGINE"]).DatabaseWrapper(database)
        return self

    def __exit__(self, *_):
        for process in self.processes:
            process.kill()
            process.wait()
        connections["default"].close()
        self._override.disable()
        del os.environ["SITE"], os.environ["DJANGO_SETTINGS_MODULE"]

    def start(self, *words, **options):
        self.processes.append(subprocess.Popen([sys.executable, *words], cwd=self.directory, **options))
        return self.processes[-1]

    def worker(self, *flags, **options):
        return self.start("manage.py", "punctual_worker", *flags, **options)

    def manage(self, *words):
        process = self.start("manage.py", *words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        output, _ = process.communicate(timeout=PATIENCE)
        return process.returncode, output

    def executions(self, **filters):
        return list(punctual.pages(self.client.list_executions, self.tenant, **filters))

    def run_app_task(self, kind, **payload):
        """The result of a task of the project's punctual.App."""
        body = {"kind": kind, "queue": self.tenant, "payload": payload, "retry": {"max_attempts": 1}}
        execution_id = self.client.submit_execution(self.tenant, body)["execution_id"]
        return punctual.Handle(punctual.App(client=self.client), self.tenant, execution_id).result(PATIENCE)


def finished(result):
    until(lambda: result.refresh() or result.is_finished)
    return result


def with_options(site, **options):
    backend = site.settings["TASKS"]["default"]
    return override_settings(TASKS={"default": {**backend, "OPTIONS": {**backend["OPTIONS"], **options}}})
