"""Runs a Celery application on Punctual: `Transport` is its broker, and `Scheduler` is its beat. Each works alone."""

try:
    import celery
except ModuleNotFoundError as error:
    raise ImportError("punctual.celery needs Celery 5.5 or later: install punctual[celery]") from error

if celery.VERSION[:2] < (5, 5):
    raise ImportError(f"punctual.celery needs Celery 5.5 or later, but {celery.__version__} is installed")

from celery.signals import worker_init
from kombu.transport import TRANSPORT_ALIASES

from . import _worker
from ._beat import Scheduler
from ._config import SCHEMES, TRANSPORT, Unsupported
from ._messages import MessageTooLarge
from ._transport import Transport

__all__ = ["MessageTooLarge", "Scheduler", "Transport", "Unsupported"]

# When kombu moves to the next URL of a list, it finds the transport by that URL's scheme.
TRANSPORT_ALIASES.update(dict.fromkeys(SCHEMES, TRANSPORT))
worker_init.connect(_worker.install)
