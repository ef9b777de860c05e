"""What the management commands share."""

from __future__ import annotations

import argparse
from typing import Any

from django.core.exceptions import ImproperlyConfigured
from django.core.management.base import BaseCommand, CommandError

from .._cli import _UsageError
from ..errors import Error
from ._project import Loader


class ProjectCommand(BaseCommand):
    def add_arguments(self, parser: argparse.ArgumentParser) -> None:
        parser.add_argument("--backend", default="default", metavar="ALIAS", help="the entry of TASKS (default: default)")

    def handle(self, *_: Any, **options: Any) -> None:
        try:
            self.run(Loader(options["backend"], options["verbosity"]), argparse.Namespace(**options))
        except (_UsageError, ImproperlyConfigured, Error) as error:
            raise CommandError(error, returncode=1 if isinstance(error, Error) else 2) from error

    def run(self, loader: Loader, arguments: argparse.Namespace) -> None:
        raise NotImplementedError
