"""The errors that the clients raise."""

from __future__ import annotations

from .calls import Problem


class Error(Exception):
    """The base class of the errors that the clients raise."""


class Refused(Error):
    """The server rejected the request. `problem` has the cause and the fix."""

    def __init__(self, status: int, problem: Problem) -> None:
        super().__init__(f"{problem.get('code')}: {problem.get('detail') or problem.get('title')}")
        self.status = status
        self.problem = problem
        self.code = problem.get("code", "")


class Unavailable(Error):
    """No node responded in time, or all were too busy. A write may have happened."""

    _is_low_disk = False

    def __init__(self, message: str, retry_after: float | None = None, elsewhere: bool = True) -> None:
        super().__init__(message)
        #: Seconds that the server asked the client to wait.
        self.retry_after = retry_after
        #: Whether another node might accept the request.
        self.elsewhere = elsewhere
