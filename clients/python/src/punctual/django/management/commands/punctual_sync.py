"""manage.py punctual_sync"""

from __future__ import annotations

import argparse

from punctual import _cli
from punctual.django._command import ProjectCommand
from punctual.django._project import Loader


class Command(ProjectCommand):
    help = "Writes the project's periodic tasks to Punctual. Workers also do this when they start."

    def add_arguments(self, parser: argparse.ArgumentParser) -> None:
        super().add_arguments(parser)
        _cli.add_sync_arguments(parser)

    def run(self, loader: Loader, arguments: argparse.Namespace) -> None:
        _cli.run_sync(loader.project(), arguments)
