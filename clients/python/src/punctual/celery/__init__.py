"""Runs a Celery application on Punctual. Each part works alone.

`Transport` is its broker, `Scheduler` replaces its beat, and `FailoverScheduler` adds failover to the beat that it has.
"""

try:
    import celery
except ModuleNotFoundError as error:
    raise ImportError("punctual.celery needs Celery 5.5 or later: pip install 'celery>=5.5'") from error

if celery.VERSION[:2] < (5, 5):
    raise ImportError(f"punctual.celery needs Celery 5.5 or later, but {celery.__version__} is installed")

from celery.signals import worker_init, worker_process_shutdown
from kombu.transport import TRANSPORT_ALIASES

from . import _events, _worker
from ._beat import Scheduler
from ._beat_failover import FailoverScheduler
from ._config import SCHEMES, TRANSPORT, Unsupported
from ._messages import MessageTooLarge
from ._transport import Transport

__all__ = ["FailoverScheduler", "MessageTooLarge", "Scheduler", "Transport", "Unsupported"]

# When kombu moves to the next URL of a list, it finds the transport by that URL's scheme.
TRANSPORT_ALIASES.update(dict.fromkeys(SCHEMES, TRANSPORT))
worker_init.connect(_worker.install)
# A pool's child exits without running `atexit`.
worker_process_shutdown.connect(_events.flush_at_exit)
