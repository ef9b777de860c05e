"""The ways to get a problem. Each cause creates the subject, makes it go wrong, and does the human part of the advice."""

import socket
import struct
from collections.abc import Callable

from scene import QUEUE, Scene
from subjects import DAILY, acknowledge, expect, once, put, run_of, submit

Subject = Callable[[Scene], None]

# The second attempt follows after a minute, the third after 20 more, and the fourth not before 15:00.
RETRIES = {"retry": {"max_attempts": 10, "initial_backoff": "1m", "multiplier": 20, "max_backoff": "7h", "jitter": 0}}


def work_at(scene: Scene, *minutes: int) -> None:
    for minute in minutes:
        scene.go(8, minute)
        scene.work()


def correct(scene: Scene) -> None:
    """Edits the payloads of the victims' schedules. Jobs with the earlier payload go on failing."""
    for name in {work.schedule for work in scene.victims}:
        scene.call("PATCH", f"schedules/{name}", {"payload": "corrected"})
    scene.victims = {work for work in scene.victims if work.payload == "original"}
    scene.expected = [work._replace(payload="corrected") if work in scene.victims else work for work in scene.expected]


def failed(scene: Scene, subject: Subject) -> None:
    subject(scene)
    work_at(scene, 0)
    scene.victims.clear()


def corrected(scene: Scene, subject: Subject) -> None:
    subject(scene)
    work_at(scene, 0)
    correct(scene)


def corrected_after_reading(scene: Scene, subject: Subject) -> None:
    subject(scene)
    work_at(scene, 0, 2, 25)
    scene.edits_due.append(correct)


def moved_member(scene: Scene, subject: Subject) -> None:
    """One of the group's failed reminders is moved to noon. Its new text must be sent only then, which ends its problem."""
    subject(scene)
    work_at(scene, 0)
    scene.call("PATCH", "schedules/dee", once(scene.at(12)) | {"payload": "for noon"})
    scene.expected.remove(run_of(scene, "dee"))
    scene.expected.append(run_of(scene, "dee", payload="for noon", time=scene.at(12)))
    scene.victims.clear()


def retrying(scene: Scene, subject: Subject) -> None:
    scene.job_fields = RETRIES
    subject(scene)
    work_at(scene, 0, 2, 25)
    correct(scene)


def retrying_corrected_after_reading(scene: Scene, subject: Subject) -> None:
    scene.job_fields = RETRIES
    corrected_after_reading(scene, subject)


def retrying_before_backfill(scene: Scene, subject: Subject) -> None:
    scene.job_fields = RETRIES
    subject(scene)
    work_at(scene, 0, 2, 25)
    scene.call("POST", "schedules/report:backfill", {"from": scene.at(-72).isoformat(), "to": scene.at(0).isoformat()})
    expect(scene, [run_of(scene, "report", time=scene.at(8 - 24 * days)) for days in (1, 2, 3)])
    scene.until("the backfilled runs", lambda: len(scene.items("executions?state=ready")) == 3)
    correct(scene)


def retrying_before_buffer(scene: Scene, _: Subject) -> None:
    scene.job_fields = RETRIES
    put(scene, "report", {"rule": DAILY | {"cron": "0,10,20 8 * * *"}, "overlap": {"policy": "buffer"}})
    expect(scene, [run_of(scene, "report", time=scene.at(8, minute)) for minute in (0, 10, 20)])
    work_at(scene, 0, 2, 10, 20, 25)
    correct(scene)


def overtaken(scene: Scene, _: Subject) -> None:
    scene.job_fields = RETRIES
    put(scene, "report", {"rule": DAILY | {"cron": "0,30 8 * * *"}})
    expect(scene, [run_of(scene, "report")], (run_of(scene, "report", time=scene.at(8, 30)),))
    work_at(scene, 0, 2, 25, 30)
    scene.victims.clear()


def get_stuck(scene: Scene, subject: Subject) -> None:
    scene.mishap = scene.stuck.append
    subject(scene)
    work_at(scene, 0)
    scene.victims.clear()


def hung(scene: Scene, subject: Subject) -> None:
    get_stuck(scene, subject)
    scene.go(14, 30)
    # Nobody has lost a scheduled time if a one-off job is cancelled, so no further advice follows.
    scene.expected = [work for work in scene.expected if work.schedule]
    scene.outcomes["the stuck jobs are stopped"] = lambda: not scene.stuck


def cancelled(scene: Scene, subject: Subject) -> None:
    get_stuck(scene, subject)
    for lease in scene.stuck:
        scene.call("POST", f"executions/{lease['execution_id']}:cancel", {})
    scene.work()


def lost_worker(scene: Scene, subject: Subject) -> None:
    scene.workers, scene.promises_heartbeats = ["lost"], True
    get_stuck(scene, subject)
    scene.workers, scene.promises_heartbeats, scene.stuck = ["w2"], False, []
    work_at(scene, 10)


def paused_itself(scene: Scene, subject: Subject) -> None:
    scene.schedule_fields = {"pause_after_failures": 1}
    corrected(scene, subject)
    names = {work.schedule for work in scene.victims}
    scene.outcomes["the schedules are resumed"] = lambda: "paused" not in {state_of(scene, name) for name in names}


def state_of(scene: Scene, schedule: str) -> str:
    return scene.call("GET", f"schedules/{schedule}")["status"]["state"]


def expire(scene: Scene, subject: Subject) -> None:
    scene.job_fields = {"timeouts": {"start": "5m"}}
    subject(scene)
    scene.victims.clear()


def expired_without_worker(scene: Scene, subject: Subject) -> None:
    expire(scene, subject)
    scene.go(8)
    scene.go(8, 30)


def expired(scene: Scene, subject: Subject) -> None:
    expired_without_worker(scene, subject)
    scene.work()


def missed_host(scene: Scene, subject: Subject, returning: tuple[str, ...] = ("h2", "h3")) -> None:
    expire(scene, subject)
    scene.hosts = ["h1"]
    work_at(scene, 0, 10)
    scene.hosts += returning
    scene.work()


def dead_hosts(scene: Scene, subject: Subject) -> None:
    missed_host(scene, subject, returning=())
    scene.expected = [work for work in scene.expected if work.host == "h1"]
    scene.outcomes["the hosts are retired"] = lambda: [it["host"] for it in scene.items("hosts")] == ["h1"]


def quota(scene: Scene, subject: Subject) -> None:
    subject(scene)
    scene.victims.clear()
    submit(scene, "fills the quota", due_at=scene.at(20 * 24).isoformat())
    scene.cli(f"tenant set {scene.tenant} --open-executions-max 1")
    work_at(scene, 0, 10)
    scene.cli(f"tenant set {scene.tenant} --open-executions-max 100")


def misfire(scene: Scene, subject: Subject) -> None:
    scene.schedule_fields = {"misfire": {"policy": "skip"}}
    subject(scene)
    scene.victims.clear()
    work_at(scene, 30)


def pause(words: str) -> Callable[[Scene, Subject], None]:
    def cause(scene: Scene, subject: Subject) -> None:
        scene.job_fields = {"concurrency_key": "gateway"}
        subject(scene)
        scene.victims.clear()
        scene.cli(words.format(tenant=scene.tenant, queue=QUEUE))
        work_at(scene, 0, 10)

    return cause


def unreachable(scene: Scene, subject: Subject) -> None:
    # A port that is bound without listening rejects connections, and no other program can take it.
    closed = scene.enter_context(socket.socket())
    closed.bind(("127.0.0.1", 0))
    scene.job_fields = {"http": {"method": "POST", "url": f"http://127.0.0.1:{closed.getsockname()[1]}/job"}}
    subject(scene)
    work_at(scene, 0)
    url = f"{scene.web_server()}/job"
    for work in scene.victims:
        scene.call("PATCH", f"schedules/{work.schedule}", {"http": {"url": url}})


def removed_holders(scene: Scene, subject: Subject) -> None:
    scene.cli(f"tenant set {scene.tenant} --keep-dead-lettered 1h")
    subject(scene)
    work_at(scene, 0)
    scene.go(11)
    scene.until("retention", lambda: any("retention" in it["next_step"] for it in scene.items("/v1/problems")), seconds=60)
    acknowledge(scene, "of a user")
    scene.expected = [work for work in scene.expected if work not in scene.victims]


def forgotten_pause(scene: Scene, subject: Subject) -> None:
    scene.call("PUT", "channels/ops", {"type": "webhook", "url": scene.web_server()})
    scene.cli(f"tenant notify {scene.tenant} --channel ops --problems --recommended")
    subject(scene)
    scene.call("POST", "schedules/report:pause", {})
    scene.go(8 * 24 + 9)
    scene.expected.clear()
    scene.outcomes["the schedule is resumed"] = lambda: state_of(scene, "report") == "active"


def failing_channel(scene: Scene, _: Subject) -> None:
    scene.is_web_server_broken = True
    scene.call("PUT", "channels/ops", {"type": "webhook", "url": scene.web_server()})
    scene.expected.append(submit(scene, "announced", notify={"channels": ["ops"], "on": ["succeeded"]}))
    scene.work()
    scene.until("a failed delivery", lambda: any(it["cause"] == "channel" for it in scene.items("/v1/problems")), seconds=0)
    scene.is_web_server_broken = False


def backups_switched_off(scene: Scene, _: Subject) -> None:
    scene.start(PUNCTUAL_BACKUP_SCHEDULE="0 8 * * *", PUNCTUAL_BACKUP_DIRECTORY=str(scene.folder / "backups"))
    scene.go(8)
    scene.until("a backup", lambda: scene.call("GET", "/v1/cluster/backup/status").get("name"))
    scene.start()


def uploads_switched_off(scene: Scene, _: Subject) -> None:
    backups = {"PUNCTUAL_BACKUP_SCHEDULE": "0 8 * * *", "PUNCTUAL_BACKUP_DIRECTORY": str(scene.folder / "backups")}
    scene.start(**backups, PUNCTUAL_BACKUP_COMMAND='["wc", "-c"]')
    scene.go(8)
    scene.until("an upload", lambda: scene.call("GET", "/v1/cluster/backup/status").get("uploaded"))
    scene.start(**backups)


def old_zone_data(scene: Scene, _: Subject) -> None:
    # A TZif file (RFC 8536) with one local time type and no transitions. It has a block for 32 bits and one for 64.
    block = b"TZif2" + bytes(15) + struct.pack(">6I", 0, 0, 0, 0, 1, 4) + struct.pack(">iBB", 0, 0, 0) + b"UTC\0"
    (scene.folder / "zones").mkdir()
    (scene.folder / "zones/UTC").write_bytes(2 * block + b"\nUTC0\n")
    scene.cli(f"tzdata put {scene.folder}/zones --release 2020a --apply")
    scene.outcomes["newer data is active"] = lambda: scene.call("GET", "/v1/tzdata")["release"] > "2020a"


def expiring_token(scene: Scene, _: Subject) -> None:
    def expiry(name: str) -> str:
        return next(it["expires_at"] for it in scene.items("/v1/tokens") if it["token"] == name)

    for name, lifetime in {"billing": "7d", "shop": "30d"}.items():
        secret = scene.call("POST", "/v1/tokens", {"token": name, "roles": ["viewer"], "expires_in": lifetime})["secret"]
        scene.node.request("GET", "/v1/tenants", headers={"Authorization": f"Bearer {secret}"})
    untouched = expiry("shop")
    scene.outcomes["only the expiring token is renewed"] = lambda: expiry("billing") > expiry("shop") == untouched
