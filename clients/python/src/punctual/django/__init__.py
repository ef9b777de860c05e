"""A backend for Django's Tasks API: `django.tasks`, or the `django-tasks` package. See django.md."""

from ._declarations import options, periodic
from ._schedules import schedules

__all__ = ["options", "periodic", "schedules"]
