"""The Tasks API of this environment."""

import importlib

import django

PACKAGE = "django.tasks" if django.VERSION >= (6, 0) else "django_tasks"
tasks, signals, exceptions = (importlib.import_module(PACKAGE + part) for part in ("", ".signals", ".exceptions"))
task = tasks.task
