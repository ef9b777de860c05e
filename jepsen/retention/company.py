"""The daily work of a company in which things come and go, and nobody tidies up."""

import json
from collections import Counter
from collections.abc import Callable
from datetime import datetime
from typing import Any

from nodes import DAY_SECONDS, JOBS, TENANT, Node

Json = dict[str, Any]
# The fields that make a job's report a failure, or None if the job succeeds.
Verdict = Callable[[Json], Json | None]

SCHEDULES = 50
JOBS_PER_DAY = 200
KINDS = 60
FAILING_ONE_IN = 50
DEPLOYED_SCHEDULES = 3
LIVE_HOSTS = 3
# A new tenant arrives at this interval. It is a multiple of a week, and of the three days after which dead letters
# expire.
CYCLE_DAYS = 21
# On this day, a bug in a job that runs for each user fails a day's worth of jobs.
INCIDENT_DAY = 7
BATCH_ITEMS_MAX = 1_000
DAY_STARTS_AT = 30 * 60


def word(number: int) -> str:
    """A different word for each number, because errors that differ only in digits count as one."""
    return "".join(chr(ord("k") + int(digit)) for digit in str(number))


def failure(message: str, *, retryable: bool = False) -> Json:
    return {"error": {"type": "Error", "message": message}, "retryable": retryable}


def as_planned(lease: Json) -> Json | None:
    error = (lease.get("payload") or {}).get("error")
    return failure(error) if error else None


def schedule_name(number: int) -> str:
    return f"nightly-{number % SCHEDULES:02}"


def kind_name(number: int) -> str:
    return f"task-{number % KINDS:02}"


class Company:
    def __init__(self, node: Node, scale: int) -> None:
        self.node, self.scale = node, scale
        self.day, self.jobs, self.users = 0, 0, 0
        # Counts the created objects that stay until somebody removes them.
        self.made: Counter[str] = Counter()
        self.advance("1s")
        self.start_next_day()
        for number in range(SCHEDULES):
            self.put_schedule(schedule_name(number), f"0 {number % 24} * * *")
        self.put_schedule("weekly-report", "0 6 * * FRI")
        self.put_schedule("monthly-invoices", "0 5 1 * *", long_history=True)
        self.put_schedule("backup", "0 3 * * *", command={"argv": ["pg_dump"], "host": "db"})
        self.put_schedule("rotate-logs", "0 4 * * *", command={"argv": ["logrotate"]}, each="host")

    @property
    def week(self) -> int:
        return self.day // 7

    @property
    def hosts(self) -> list[str]:
        """A web host is replaced every week, and nobody retires it."""
        return ["db", *(f"web-{self.week + age}" for age in range(LIVE_HOSTS))]

    def put_schedule(self, name: str, cron: str, **fields: object) -> None:
        self.node.request("PUT", f"{TENANT}/schedules/{name}", {"rule": {"cron": cron}, **fields})

    def advance(self, by: str) -> None:
        now = self.node.request("POST", "/v1/dev/clock:advance", {"by": by})["now"]
        self.now = datetime.fromisoformat(now).timestamp()

    def submit(self, jobs: list[Json], path: str = f"{JOBS}:batch") -> None:
        for start in range(0, len(jobs), BATCH_ITEMS_MAX):
            items = jobs[start : start + BATCH_ITEMS_MAX]
            keys = [f"job-{self.jobs + number}" for number in range(len(items))]
            self.node.request("POST", path, {"items": items, "idempotency_keys": keys})
            self.jobs += len(items)

    def work(self, verdict: Verdict = as_planned) -> None:
        """Runs every ready job. Each deploy brings workers with new names."""
        self.serve({"worker_id": f"app-{self.week}", "queues": ["default", self.project_queue]}, verdict)
        for host in self.hosts:
            labels = {"host": host, "command-user": "optional"}
            self.serve({"worker_id": host, "queues": [f"cron-{host}"], "labels": labels}, verdict)

    def serve(self, claim: Json, verdict: Verdict) -> None:
        claim = {**claim, "max": BATCH_ITEMS_MAX, "wait_ms": 0}
        while leases := self.node.request("POST", "/v1/leases:claim", claim)["leases"]:
            reports, logs = [], []
            for lease in leases:
                name = {key: lease[key] for key in ("execution_id", "attempt", "fencing_token")}
                failed = verdict(lease)
                reports.append({**name, "action": "fail" if failed else "complete", **(failed or {})})
                logs.append({**name, "offset": 0, "text": "working\n"})
            report = {"worker_id": claim["worker_id"], "leases": reports, "logs": logs}
            self.node.request("POST", "/v1/leases:report", report)

    @property
    def project_queue(self) -> str:
        return f"project-{self.week}"

    def error_about_a_user(self) -> str:
        self.users += 1
        return f"mailbox {word(self.users)}@example.com is full"

    def one_off_job(self, number: int) -> Json:
        job = {"kind": kind_name(number), "payload": {"order": self.jobs + number}}
        if number % FAILING_ONE_IN == 0:
            # Half of the failures have the same cause every day, and half have never been seen.
            error = self.error_about_a_user() if number // FAILING_ONE_IN % 2 else "the mail server timed out"
            return {"kind": "send-mail", "payload": {"error": error}}
        if number % 10 == 1:
            return {**job, "queue": self.project_queue, "concurrency_key": f"customer-{self.jobs + number}"}
        return job

    def start_week(self) -> None:
        manifests = [
            {
                "kind": "Schedule",
                "name": f"default/deployed-{number}",
                "spec": {"rule": {"cron": "0 2 * * *"}, "payload": {"release": self.week}},
            }
            for number in range(DEPLOYED_SCHEDULES)
        ]
        file = self.node.folder / "jobs.json"
        file.write_text(json.dumps(manifests))
        self.node.cli("apply", file, "--collection", "app")
        self.node.request("PUT", f"/v1/queues/{self.project_queue}", {"max_leased_per_key": 1})
        self.node.request("PUT", f"{TENANT}/keys/database-{self.week}", {"max_leased": 5})
        self.node.request("POST", "/v1/tokens", {"token": f"ci-{self.week}", "roles": ["producer"], "expires_in": "30d"})
        self.submit([{"command": {"argv": ["set-up"], "host": self.hosts[-1]}}])
        self.made.update({"plan": 1, "definition": DEPLOYED_SCHEDULES, "queue": 2, "key": 1, "host": 1})

    def change_customer(self) -> None:
        """A customer gets a tenant. Every other one is deleted when the next arrives, and the others only go idle."""
        number = self.day // CYCLE_DAYS
        self.node.request("PUT", f"/v1/tenants/customer-{number}", {})
        self.submit([{"kind": "welcome"}] * 10, f"/v1/tenants/customer-{number}/executions:batch")
        if number % 2:
            self.node.request("DELETE", f"/v1/tenants/customer-{number - 1}")
        self.made["tenant"] += 1

    def run_day(self) -> None:
        """Does a day's work at one instant. The schedules' runs are those that became due when the clock last moved."""
        if self.day % 7 == 0:
            self.start_week()
        if self.day % CYCLE_DAYS == 0:
            self.change_customer()
        count = JOBS_PER_DAY * self.scale
        self.submit([self.one_off_job(number) for number in range(count)])
        if self.day == INCIDENT_DAY:
            self.submit([{"kind": "send-mail", "payload": {"error": self.error_about_a_user()}} for _ in range(count)])
        batch = self.node.request("POST", f"{TENANT}/batches", {"on_success": {"kind": "publish"}})["batch_id"]
        self.submit([{"kind": "thumbnail"}] * 10 * self.scale, f"{JOBS}:batch?batch={batch}")
        self.node.request("POST", f"{TENANT}/batches/{batch}:seal")
        self.work()

    def start_next_day(self) -> None:
        """Moves the clock to half past midnight, when every daily schedule has exactly one time behind it."""
        self.advance(f"{DAY_SECONDS - (int(self.now) - DAY_STARTS_AT) % DAY_SECONDS}s")

    def sleep(self) -> None:
        self.start_next_day()
        self.day += 1
