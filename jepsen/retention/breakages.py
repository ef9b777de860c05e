"""Breaks a job that has always worked, and measures how long the channel waits for a message that names it."""

import json
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from company import Company, Json, Verdict, as_planned, failure, kind_name, schedule_name, word
from nodes import JOBS, TENANT

# How long a message that is due may take to arrive while the manual clock stands still.
DELIVERY_SECONDS = 30


class Channel(ThreadingHTTPServer):
    """A webhook on loopback that keeps its messages until they are taken."""

    request_queue_size = 512

    def __init__(self) -> None:
        self.messages: list[str] = []
        self.lock = threading.Lock()
        channel = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers["Content-Length"])).decode()
                with channel.lock:
                    channel.messages.append(body)
                self.wfile.write(b"HTTP/1.1 204 No Content\r\n\r\n")

        super().__init__(("127.0.0.1", 0), Handler)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def take(self) -> list[str]:
        with self.lock:
            taken, self.messages = self.messages, []
        return taken

    def has_heard(self, words: list[str]) -> bool:
        with self.lock:
            return any(all(it in text for it in words) and is_prompt(text) for text in self.messages)


def is_prompt(message: str) -> bool:
    """The daily digest is due at the same time of day as the breakage, but is not caused by it."""
    return json.loads(message)["event"] == "problem" and '"digest"' not in message


@dataclass
class Breakage:
    # The words that one alert message must all contain to count as naming the broken job.
    words: list[str]
    # How the workers' jobs end while the job is broken.
    verdict: Verdict = as_planned
    repair: Callable[[], None] = lambda: None


def new_error(number: int) -> str:
    return f"table {word(number)}_rows is missing"


def schedule_fails(company: Company, number: int) -> Breakage:
    name, error = schedule_name(number), new_error(number)
    company.node.request("POST", f"{TENANT}/schedules/{name}:trigger")
    company.work(lambda lease: failure(error) if lease["kind"] == name else as_planned(lease))
    return Breakage([name, error])


def one_off_job_fails(company: Company, number: int) -> Breakage:
    kind, error = kind_name(number), new_error(number)
    company.node.request("POST", JOBS, {"kind": kind, "payload": {"error": error}})
    company.work()
    return Breakage([kind, error])


def command_fails_on_a_host(company: Company, number: int) -> Breakage:
    error = new_error(number)
    company.node.request("POST", f"{TENANT}/schedules/backup:trigger")
    company.work(lambda lease: failure(error) if lease.get("schedule_id") == "backup" else as_planned(lease))
    return Breakage(["backup", error])


def one_off_command_fails_quietly(company: Company, number: int) -> Breakage:
    """Breaks a one-off command.

    All such failures have the same kind, queue and error, so only the program's name differs.
    """
    program = f"export-{word(number)}"
    job = {"command": {"argv": [program], "host": "db"}}
    company.node.request("POST", JOBS, job)
    company.work()
    company.node.request("POST", JOBS, job)
    company.work(lambda lease: failure("exit status 1") if program in json.dumps(lease) else as_planned(lease))
    return Breakage([program])


def schedule_keeps_retrying(company: Company, number: int) -> Breakage:
    name, error = schedule_name(number), new_error(number)
    company.node.request("POST", f"{TENANT}/schedules/{name}:trigger")

    def verdict(lease: Json) -> Json | None:
        return failure(error, retryable=True) | {"retry_in_ms": 60_000} if lease["kind"] == name else None

    company.work(verdict)
    return Breakage([name], verdict)


def schedule_loses_its_workers(company: Company, number: int) -> Breakage:
    name = schedule_name(number)
    path = f"{TENANT}/schedules/{name}"
    company.node.request("PATCH", path, {"queue": "misspelled"})
    company.node.request("POST", f"{path}:trigger")

    def repair() -> None:
        company.node.request("PATCH", path, {"queue": "default"})
        company.serve({"worker_id": "repair", "queues": ["misspelled"]}, as_planned)
        company.made["definition"] += 2

    return Breakage([name], repair=repair)


Way = Callable[[Company, int], Breakage]
WAYS: list[Way] = [
    schedule_fails,
    one_off_job_fails,
    command_fails_on_a_host,
    one_off_command_fails_quietly,
    schedule_keeps_retrying,
    schedule_loses_its_workers,
]


def minutes_until_named(company: Company, channel: Channel, breakage: Breakage, limit: int) -> int | None:
    """Lets up to `limit` minutes pass. The leader looks for problems and delivers its messages before the clock moves."""
    for minute in range(limit + 1):
        company.advance("1ms")
        if channel.has_heard(breakage.words):
            return minute
        if minute < limit:
            company.advance("1m")
            company.work(breakage.verdict)
    deadline = time.monotonic() + DELIVERY_SECONDS
    while time.monotonic() < deadline:
        time.sleep(0.2)
        if channel.has_heard(breakage.words):
            return limit
    return None
