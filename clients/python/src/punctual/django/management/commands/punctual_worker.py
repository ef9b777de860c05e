"""manage.py punctual_worker"""

from __future__ import annotations

import argparse
import sys
from typing import Any

from django.conf import settings
from django.db import ProgrammingError, connections

from punctual import Error, Worker, _cli, outbox
from punctual.django import _handler, _reload
from punctual.django._command import ProjectCommand
from punctual.django._project import Loader, Project, check_pooled_connections


class Command(ProjectCommand):
    help = "Runs the project's tasks until SIGTERM."

    def add_arguments(self, parser: argparse.ArgumentParser) -> None:
        super().add_arguments(parser)
        _cli.add_worker_arguments(parser)
        switch = argparse.BooleanOptionalAction
        parser.add_argument("--reload", action=switch, help="restart when the code changes (default: if DEBUG is on)")
        parser.add_argument("--relay", action=switch, help='submit the rows of the outbox (default: if ENQUEUE is "outbox")')
        parser.add_argument("--monitor-outbox", metavar="NAME", help=_cli.MONITOR_HELP)

    def execute(self, *args: Any, **options: Any) -> Any:
        # Before the system checks, which may open the pool.
        check_pooled_connections()
        return super().execute(*args, **options)

    def run(self, loader: Loader, arguments: argparse.Namespace) -> None:
        supervisor, project = _reload.take_supervisor(), loader.project()
        # Checks and imports may have opened connections, which this thread would keep for ever.
        connections.close_all()
        if supervisor is None and (settings.DEBUG if arguments.reload is None else arguments.reload):
            sys.exit(_reload.Supervisor().run())
        worker = _cli.make_worker(project, arguments, loader)
        loader.worker_id = _handler.worker_id = worker.worker_id
        if supervisor:

            def watch_supervisor() -> None:
                _reload.drain_when_dismissed(worker, supervisor)

            worker._background.append(watch_supervisor)
        if project.backend.config.mode == "outbox" if arguments.relay is None else arguments.relay:
            _run_with_relay(worker, project, arguments.monitor_outbox)
        elif arguments.monitor_outbox is not None:
            raise Error("--monitor-outbox needs a relay; also pass --relay")
        else:
            worker.run()


def _run_with_relay(worker: Worker, project: Project, monitor: str | None) -> None:
    database = project.backend._outbox_connection().alias

    def connect() -> Any:
        connection = connections.create_connection(database)
        connection.set_autocommit(False)
        return connection

    def relay_outbox() -> None:
        try:
            relay.run()
        except ProgrammingError as error:
            worker._give_up(Error(f"cannot read the outbox; run manage.py migrate: {error}"))
        except Error as error:
            worker._give_up(error)

    try:
        relay = outbox.Relay(connect, project.client, monitor=monitor, tenant=project.tenant)
    except ValueError as error:
        raise Error(str(error)) from None
    worker._background.append(relay_outbox)
    try:
        worker.run()
    finally:
        relay.stop()
