"""The life of the Debian package under real systemd. The tests share one machine, and each builds on those before it."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from commands import output
from guest import Guest
from manual import Finder, examples

INIT = "punctual init --address jobs-1.example"
ON_HOST = "--host db1 --user ann"
TICK_SECONDS = 20


@pytest.fixture(scope="module")
def guest(release: Finder, request: pytest.FixtureRequest) -> Iterator[Guest]:
    """Has the package as punctual.deb, and with a higher version as upgrade.deb."""
    with TemporaryDirectory() as name:
        folder = Path(name)
        output("cp", release("*.deb"), folder / "punctual.deb")
        output("dpkg-deb", "--raw-extract", "punctual.deb", "upgrade", cwd=folder)
        output("sed", "-i", "/^Version:/s/$/+1/", "upgrade/DEBIAN/control", cwd=folder)
        output("dpkg-deb", "-Znone", "--build", "upgrade", cwd=folder)
        guest = Guest(folder, list(folder.glob("*.deb")))
        try:
            guest.wait_for_boot()
            guest.run("tar -xf /dev/nvme0n2; useradd --create-home ann")
            yield guest
            if request.session.testsfailed:
                print(guest.run("journalctl --unit 'punctual*' --lines 80"))  # noqa: T201 - pytest shows it
        finally:
            guest.close()


def states(guest: Guest, unit: str) -> list[str]:
    return guest.run(f"systemctl is-active {unit} || true; systemctl is-enabled {unit} || true").splitlines()


def main_process(guest: Guest, unit: str) -> int:
    pid = int(guest.run(f"systemctl show --value --property MainPID {unit}"))
    assert pid, f"{unit} is not running"
    return pid


def assert_repeatable(guest: Guest, command: str) -> None:
    snapshot = "sha256sum /etc/punctual/*; systemctl show --property MainPID punctual punctual-cron"
    before = guest.run(snapshot)
    guest.run(command)
    assert guest.run(snapshot) == before


def start_job(guest: Guest, name: str) -> None:
    """The job waits for a line in its named pipe. It has a second attempt, so that a lost lease would show as a repeat."""
    line = f"echo started >>{name}.log; sync {name}.log; read line <{name}; echo finished | tee -a {name}.log"
    guest.run(f"mkfifo ~ann/{name}; punctual execution submit --id {name} {ON_HOST} --max-attempts 2 --command '{line}'")
    guest.wait_until(f"[ -s ~ann/{name}.log ]")


def assert_succeeds(guest: Guest, name: str, starts: int = 1) -> None:
    guest.run(f"punctual execution get {name} --wait")
    assert guest.run(f"cat ~ann/{name}.log").split() == ["started"] * starts + ["finished"]
    assert "finished" in guest.run(f"punctual execution logs {name}")


def finish_job(guest: Guest, name: str, starts: int = 1) -> None:
    guest.run(f"echo | timeout 60 tee ~ann/{name}")
    assert_succeeds(guest, name, starts)


def assert_each_tick_ran_once(guest: Guest) -> None:
    """Waits for a run that is not due yet, and for all runs before it."""
    now = int(guest.run("date +%s"))
    first = int(guest.run("sort ~ann/ticks | sed -n 1p"))
    expected = list(range(first, now + TICK_SECONDS + 1, TICK_SECONDS))
    guest.wait_until(f"(($(sort -u ~ann/ticks | awk '$1 <= {expected[-1]}' | wc -l) == {len(expected)}))")
    assert [tick for tick in map(int, guest.run("sort ~ann/ticks").split()) if tick <= expected[-1]] == expected


def test_installing_starts_nothing(guest: Guest) -> None:
    assert guest.run("ls /sys/class/net") == "lo"
    assert "punctual init" in guest.run("dpkg --install punctual.deb")
    assert states(guest, "punctual") == states(guest, "punctual-cron") == ["inactive", "disabled"]
    guest.run("ls /usr/share/doc/punctual/docs/README.md")


def test_init_starts_the_node_in_its_sandbox(guest: Guest) -> None:
    assert "https://jobs-1.example:7070" in guest.run(f"umask 077; sudo {INIT}")
    assert states(guest, "punctual") == ["active", "enabled"]
    pid = main_process(guest, "punctual")
    assert guest.run(f"ps -o user= {pid}; grep Seccomp: /proc/{pid}/status").split() == ["punctual", "Seccomp:", "2"]
    guest.run("punctual token list")
    assert_repeatable(guest, INIT)


def test_the_machine_joins_as_a_host(guest: Guest) -> None:
    guest.run("punctual invite host db1 >invitation; sudo punctual join <invitation")
    assert states(guest, "punctual-cron") == ["active", "enabled"]
    start_job(guest, "first")
    finish_job(guest, "first")
    assert guest.run("stat --format %U ~ann/first.log") == "ann"
    assert [host["host"] for host in json.loads(guest.run("punctual --output json host list"))["items"]] == ["db1"]
    assert_repeatable(guest, f"punctual join <invitation; {INIT}")


def test_other_users_get_no_key_and_no_token(guest: Guest) -> None:
    modes = guest.run("grep -rlE 'PRIVATE KEY|punctual_[0-9a-f]{64}' /etc/punctual | xargs stat --format %a").split()
    assert len(modes) >= 3 and set(modes) == {"600"}
    assert "sudo" in guest.run("! sudo --login --user ann punctual token list")


def test_a_reload_during_a_job_misses_and_repeats_no_run(guest: Guest) -> None:
    # With these policies, a slow machine skips no run.
    rule = f"--cron '*/{TICK_SECONDS} * * * * *' --overlap allow --misfire fire_all"
    guest.run(f"punctual schedule put tick {rule} {ON_HOST} --command 'date -d $PUNCTUAL_NOMINAL_AT +%s >>ticks'")
    guest.wait_until("[ -s ~ann/ticks ]")
    start_job(guest, "reload")
    old = main_process(guest, "punctual-cron")
    guest.run("sed -i 's/^USERS=.*/USERS=ann,backup/' /etc/punctual/cron.env; systemctl reload punctual-cron")
    new = main_process(guest, "punctual-cron")
    assert "--users ann,backup" in guest.run(f"ps -ww -o args= {new}")
    assert_each_tick_ran_once(guest)
    finish_job(guest, "reload")
    guest.wait_until(f"[ ! -e /proc/{old} ]")
    assert main_process(guest, "punctual-cron") == new


def test_a_reload_with_wrong_settings_keeps_the_worker(guest: Guest) -> None:
    worker = main_process(guest, "punctual-cron")
    guest.run("echo OPTIONS=--no-such-flag >>/etc/punctual/cron.env; ! systemctl reload punctual-cron")
    guest.run("sed -i '$d' /etc/punctual/cron.env")
    assert_each_tick_ran_once(guest)
    assert main_process(guest, "punctual-cron") == worker


def test_an_upgrade_during_a_job_misses_and_repeats_no_run(guest: Guest) -> None:
    start_job(guest, "upgrade")
    old = main_process(guest, "punctual-cron")
    assert "old worker" not in guest.run("NEEDRESTART_MODE=a apt-get install -y ./upgrade.deb")
    assert guest.run(f"readlink /proc/{old}/exe").endswith("(deleted)")
    for unit in ("punctual", "punctual-cron"):
        assert guest.run(f"readlink /proc/{main_process(guest, unit)}/exe") == "/usr/bin/punctual"
    assert_each_tick_ran_once(guest)
    finish_job(guest, "upgrade")


def test_needrestart_restarts_the_node_but_not_the_worker(guest: Guest) -> None:
    start_job(guest, "library")
    node, worker = main_process(guest, "punctual"), main_process(guest, "punctual-cron")
    printed = guest.run("cd /lib/x86_64-linux-gnu; cp libm.so.6 new; mv new libm.so.6; needrestart -l -r a")
    assert "punctual-cron.service" in printed.partition("being deferred")[2], printed
    assert main_process(guest, "punctual") != node and main_process(guest, "punctual-cron") == worker
    assert_each_tick_ran_once(guest)
    finish_job(guest, "library")


def test_a_reboot_waits_for_the_job_of_a_replaced_worker(guest: Guest) -> None:
    start_job(guest, "reboot")
    guest.run("systemctl reload punctual-cron")
    # The job ends some time after systemd has begun to stop the worker.
    finish = "until systemctl is-active punctual-cron | grep -q deactivating; do sleep 1; done; sleep 10; echo >~ann/reboot"
    guest.run(f"systemd-run --property DefaultDependencies=no bash -c '{finish}'")
    guest.reboot_with("systemctl reboot")
    assert_each_tick_ran_once(guest)
    assert_succeeds(guest, "reboot")
    guest.run("punctual schedule pause tick")


def test_after_a_crash_the_host_does_not_wait_for_its_old_lease(guest: Guest) -> None:
    start_job(guest, "crash")
    # So the lease lasts much longer than this test waits.
    assert "--survive-outage 30m" in guest.run(f"ps -ww -o args= {main_process(guest, 'punctual-cron')}")
    # The kernel resets the machine at once, without writing its caches.
    guest.reboot_with("echo b >/proc/sysrq-trigger")
    guest.wait_until("(($(wc -l <~ann/crash.log) == 2))")
    finish_job(guest, "crash", starts=2)


def test_removing_stops_the_services_and_keeps_the_data(guest: Guest) -> None:
    guest.run("dpkg --remove punctual")
    guest.run("! pgrep -ax punctual")
    assert guest.run("find /etc/systemd /usr/bin -name 'punctual*'") == ""
    guest.run(f"dpkg --install upgrade.deb; {INIT}; punctual join <invitation")
    assert_succeeds(guest, "first")
    start_job(guest, "again")
    finish_job(guest, "again")


def test_the_guide_removes_everything_but_the_backups(guest: Guest) -> None:
    guest.run(examples("install", "Remove the package")[0])
    guest.run("! pgrep -ax punctual")
    assert guest.run("find /etc /home /root /usr /var -name '*punctual*' ! -name '*.deb'") == "/var/backups/punctual"


def test_the_machine_joins_another_cluster_as_a_node(guest: Guest) -> None:
    guest.run("dpkg --install punctual.deb")
    as_ann = "sudo --user ann PUNCTUAL_HOME=/home/ann/first-node punctual"
    guest.run(f"line=$({as_ann} init --address 127.0.0.1 --port 8070 --peer-port 8170); systemd-run -u first --uid ann $line")
    guest.wait_until(f"{as_ann} invite node >invitation")
    guest.run("punctual join --address jobs-1.example <invitation")
    assert states(guest, "punctual") == ["active", "enabled"]
    members = json.loads(guest.run("punctual --output json cluster status"))["members"]
    assert [member["voter"] for member in members] == [True, True]


def test_the_service_can_use_data_and_an_authority_that_root_restored(guest: Guest) -> None:
    guest.run("cp /etc/punctual/authority.pem .")
    guest.run("systemctl stop punctual first; mv /var/lib/punctual old-data; rm /etc/punctual/*")
    guest.run(f"cp authority.pem /etc/punctual; {INIT} --restore old-data; cmp authority.pem /etc/punctual/authority.pem")
    guest.run("punctual init --new-authority; systemctl restart punctual")
    guest.wait_until("punctual token list | grep node-2")


def test_an_upgrade_keeps_a_worker_that_cannot_reload_and_says_what_to_do(guest: Guest) -> None:
    # Like a worker before 0.5.0, `sleep` would die of the reload's signal.
    old_unit = "s|^ExecStart=.*|ExecStart=/bin/sleep infinity|; /^ExecReload/d; /^NotifyAccess/d; /^RuntimeDirectory/d"
    guest.run(f"sed -i '{old_unit}' /lib/systemd/system/punctual-cron.service; touch /etc/punctual/cron.env")
    guest.run("systemctl daemon-reload; systemctl start punctual-cron")
    worker = main_process(guest, "punctual-cron")
    assert "run: systemctl restart punctual-cron" in guest.run("dpkg --install upgrade.deb")
    assert main_process(guest, "punctual-cron") == worker
