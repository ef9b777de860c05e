"""The work that a row loses, and the bystanders around it. A subject's work is due at 08:00."""

from datetime import datetime

from scene import QUEUE, Json, Scene, Work

DAILY = {"cron": "0 8 * * *", "time_zone": "UTC"}
GROUP = {"schedule_group": "charge"}
JOB = {"queue": QUEUE, "kind": "pay", "retry": {"max_attempts": 1}}


def put(scene: Scene, name: str, fields: Json) -> None:
    spec = JOB | {"payload": "original"} | scene.job_fields | scene.schedule_fields | fields
    if "http" in spec:
        spec["http"] = spec["http"] | {"body": {"payload": spec.pop("payload")}}
        del spec["kind"], spec["queue"]
    scene.call("PUT", f"schedules/{name}", spec)


def submit(scene: Scene, payload: str, **fields: object) -> Work:
    scene.call("POST", "executions", JOB | {"payload": payload} | scene.job_fields | fields)
    return Work(scene.tenant, "", payload)


def once(time: datetime) -> Json:
    return {"rule": {"at": time.isoformat()}}


def run_of(scene: Scene, name: str, **fields: object) -> Work:
    return Work(scene.tenant, name, "original", scene.at(8))._replace(**fields)


def expect(scene: Scene, victims: list[Work], others: tuple[Work, ...] = ()) -> None:
    scene.victims.update(victims)
    scene.expected += [*victims, *others]


def one_off(scene: Scene) -> None:
    expect(scene, [submit(scene, f"invoice {number}", due_at=scene.at(8).isoformat()) for number in (1, 2)])


def triggered(scene: Scene) -> None:
    put(scene, "report", {"rule": {"cron": "0 6 * * *", "time_zone": "UTC"}})
    scene.call("POST", "schedules/report:trigger", {"payload": "own"})
    expect(scene, [Work(scene.tenant, "report", "own")])


def one_time(scene: Scene) -> None:
    put(scene, "report", once(scene.at(8)))
    expect(scene, [run_of(scene, "report")])


def recurring(scene: Scene) -> None:
    put(scene, "report", {"rule": DAILY})
    expect(scene, [run_of(scene, "report")])


def group(scene: Scene) -> None:
    for name, rule in {
        "ann": {"rule": DAILY},
        "bob": {"rule": DAILY},
        "cy": {"rule": DAILY},
        "dee": once(scene.at(8)),
    }.items():
        put(scene, name, GROUP | rule)
        expect(scene, [run_of(scene, name)])


def chain(scene: Scene) -> tuple[Work, Work]:
    put(scene, "report", {"rule": DAILY})
    put(scene, "mail", {"after_schedules": ["report"]})
    return run_of(scene, "report"), run_of(scene, "mail", parents=("result of report",))


def chain_parent(scene: Scene) -> None:
    parent, child = chain(scene)
    expect(scene, [parent], (child,))


def chain_child(scene: Scene) -> None:
    parent, child = chain(scene)
    expect(scene, [child], (parent,))


def every_host(scene: Scene) -> None:
    scene.hosts = ["h1", "h2", "h3"]
    put(scene, "report", {"rule": DAILY, "each": "host"})
    scene.until("the hosts", lambda: not scene.claim() and len(scene.items("hosts")) == 3)
    first, *others = (run_of(scene, "report", host=host) for host in scene.hosts)
    expect(scene, others, (first,))


def sequence(scene: Scene, keys: str = "a") -> None:
    for key in keys:
        first, second = (submit(scene, f"{key}{n}", sequence={"key": key}, due_at=scene.at(8).isoformat()) for n in (1, 2))
        expect(scene, [first], (second,))
        scene.outcomes[f"the sequence {key} keeps its order"] = lambda pair=(first, second): (
            [work for work in scene.ledger if work in pair] == [work for work in pair if work in scene.ledger]
        )


def sequences(scene: Scene) -> None:
    sequence(scene, "abc")


def bystanders(scene: Scene, neighbour: str) -> None:
    """Jobs in the subject's queue that no advice may touch. `neighbour` is another tenant, if there is one."""
    yearly = {"rule": {"cron": f"10 7 {scene.day.day} {scene.day.month} *", "time_zone": "UTC"}}
    own = scene.tenant
    scene.go(7, 9)
    for name in ("healthy", "paused", "stolen"):
        put(scene, name, GROUP | yearly)
    put(scene, "unrelated", yearly)
    put(scene, "moved", once(scene.at(7, 10)))
    submit(scene, "acknowledged")
    submit(scene, "unacknowledged")
    if neighbour:
        scene.tenant = neighbour
        put(scene, "report", yearly)
        put(scene, "ann", GROUP | yearly)
        submit(scene, "invoice 1")
        scene.tenant = own
    scene.go(7, 10)
    # The errors of particular jobs. All other jobs fail with the same error as the work under test.
    errors = {
        "stolen": "the card was reported stolen",
        "acknowledged": "no such account",
        "unacknowledged": "over the limit",
    }
    while leases := scene.take():
        for lease in leases:
            name = lease.get("schedule_id") or lease["payload"]
            scene.report("complete", lease) if name == "healthy" else scene.fail(lease, errors.get(name, ""))
    scene.call("POST", "schedules/paused:pause", {})
    scene.call("PATCH", "schedules/moved", once(scene.at(20 * 24)) | {"payload": "for the new date"})
    acknowledge(scene, errors["acknowledged"])


def acknowledge(scene: Scene, text: str, cause: str = "failed") -> None:
    def find() -> list[Json]:
        return [
            it for it in scene.items(f"/v1/problems?tenant={scene.tenant}") if it["cause"] == cause and text in it["detail"]
        ]

    (problem,) = scene.until(f"a problem with {text!r}", find)
    scene.call("POST", f"/v1/problems/{problem['id']}:acknowledge")


def old_dead_letter(scene: Scene, **fields: object) -> None:
    """A one-off job that failed earlier with the subject's error."""
    scene.victims.add(submit(scene, "plan=free", **fields))
    scene.work()
    scene.victims.clear()


def acknowledged_same_error(scene: Scene) -> None:
    old_dead_letter(scene)
    acknowledge(scene, "of a user")


def superseded_event(scene: Scene) -> None:
    """Creates a dead letter whose sequence has continued. Replaying it would undo a later event."""
    continued = {"key": "account", "on_failure": "continue"}
    old_dead_letter(scene, sequence=continued)
    scene.expected.append(submit(scene, "plan=pro", sequence=continued))
    scene.work()
