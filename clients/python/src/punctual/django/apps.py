"""The Django app, which provides the management commands and the outbox's migration."""

from django.apps import AppConfig


class PunctualConfig(AppConfig):
    name = "punctual.django"
    label = "punctual"
    verbose_name = "Punctual"
