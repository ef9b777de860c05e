"""The guides' examples for machines, run against the installed Debian package and the restrictions of its unit."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from commands import eventually, output
from manual import CHECKOUT, Finder, examples
from pods import GATEWAY

MANUAL = "../reference/manual-setup"
TOKEN = f"punctual_{7:064}"
# A busy test machine must not cause elections.
RAFT = '[raft]\nheartbeat = "200ms"\nelection_min = "1s"\nelection_max = "2s"\n'


class Machine:
    """A private, writable view of this machine's files, in which the package is installed."""

    def __init__(self, number: int, package: Path) -> None:
        self.number, self.folder = number, Path(f"machine-{number}").resolve()
        self.root = self.folder / "root"
        self.scheme, self.address = "http", f"10.0.0.{number}"
        self.service: subprocess.Popen[bytes] | None = None
        output("mount", "--mkdir", "-t", "tmpfs", "none", self.folder)
        output("mkdir", "upper", "work", "root", cwd=self.folder)
        output("mount", "-t", "overlay", "none", "-o", "lowerdir=/,upperdir=upper,workdir=work", "root", cwd=self.folder)
        output("mount", "-t", "proc", "none", self.root / "proc")
        output("mount", "--bind", "/dev", self.root / "dev")
        output("ip", "addr", "replace", f"10.0.0.{number}/32", "dev", "lo")
        shutil.copy(package, self.root / "punctual.deb")
        self.run("dpkg --install /punctual.deb")
        self.write("admin-token", TOKEN)

    def write(self, name: str, text: str) -> None:
        (self.root / "etc/punctual" / name).write_text(text)

    def shell(self, script: str) -> str:
        server = f"{self.scheme}://{self.address}:7070"
        env = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "PUNCTUAL_SERVER": server, "PUNCTUAL_TOKEN": TOKEN}
        return str(output("chroot", self.root, "bash", "-ec", f"exec 2>&1\n{script}", env=env))

    def run(self, script: str) -> str:
        """Runs each line as root, and plays `systemctl`."""
        printed = ""
        for line in script.splitlines():
            if line == "systemctl start punctual":
                unit = [Path(__file__).with_name("run_unit.py"), self.root, Path("/lib/systemd/system/punctual.service")]
                self.service = subprocess.Popen(["unshare", "--mount", sys.executable, *unit])
                self.wait_for("curl --silent --insecure $PUNCTUAL_SERVER/healthz", '"ok"')
            elif line == "systemctl reload punctual":
                assert self.service
                reload = self.shell("sed -n 's/^ExecReload=//p' /lib/systemd/system/punctual.service")
                self.shell(f"MAINPID={self.service.pid}\n{reload}")
            elif line == "systemctl stop punctual":
                assert self.service
                self.service.terminate()
                self.service.wait(60)
            else:
                printed += self.shell(line)
        return printed

    def wait_for(self, command: str, text: str) -> None:
        eventually(lambda: text in self.shell(f"{command} || true"), f"`{command}` prints {text!r}")

    def crash(self) -> None:
        if self.service:
            self.service.kill()
            self.service.wait()


@pytest.fixture
def install_on(current: object, release: Finder) -> Iterator[Callable[[int], Machine]]:
    """`current` sets up the network."""
    machines: list[Machine] = []

    def install(number: int) -> Machine:
        machines.append(Machine(number, release("*.deb")))
        return machines[-1]

    yield install
    for machine in machines:
        machine.crash()
        output("umount", "--lazy", machine.folder)


def start_alone(machine: Machine, settings: str) -> None:
    shipped = (machine.root / "etc/punctual/punctual.toml").read_text()
    machine.write("punctual.toml", shipped.replace("127.0.0.1", "10.0.0.1") + settings)
    machine.run("systemctl start punctual")


def test_scheduled_backups_work_under_the_unit(install_on: Callable[[int], Machine], off_site: Path) -> None:
    machine = install_on(1)
    output("install", shutil.which("rclone"), machine.root / "usr/bin/rclone")
    machine.write("rclone.conf", f"[remote]\ntype = webdav\nurl = http://{GATEWAY}:8080\n")
    start_alone(machine, examples("backup", "Scheduled backups")[0])
    machine.wait_for("punctual status", " ago (")
    (uploaded,) = off_site.glob("punctual/*.tar")
    shutil.copy(uploaded, machine.root / "BACKUP")
    assert "0 problems" in machine.run("punctual backup verify BACKUP")
    drill = "".join(examples("backup", "Test a restore")).replace(" --recovery-key-file KEY_FILE", "")
    assert "still responds" in machine.shell(drill)
    by_hand = examples("backup", "Back up and restore")[0]
    assert "0 problems" in machine.run(re.sub(r"local-[\d-]+", "*", by_hand))


def test_a_read_only_backup_directory_names_the_setting_of_the_unit(install_on: Callable[[int], Machine]) -> None:
    machine = install_on(1)
    machine.run("install -d -o punctual /srv/backups")
    start_alone(machine, '[backup]\nschedule = "0 3 * * *"\ndirectory = "/srv/backups"\n')
    machine.wait_for("punctual status", "ReadWritePaths")


def test_the_runbook_restores_the_cluster_from_one_machine(install_on: Callable[[int], Machine]) -> None:
    *lost, survivor = machines = [install_on(number) for number in (1, 2, 3)]
    for machine in machines:
        config = (CHECKOUT / f"config/node-{machine.number}.toml").read_text()
        config = re.sub(
            r"127.0.0.1:(7.7)(\d)", r"10.0.0.\2:\g<1>0", re.sub(r"\./punctual-data/node-.", "/var/lib/punctual", config)
        )
        files = 'admin_token_file = "/etc/punctual/admin-token"\npeer_secret_file = "/etc/punctual/peer-secret"\n'
        machine.write("punctual.toml", files + config + RAFT)
        machine.write("peer-secret", "0123" * 16)
        machine.run("systemctl start punctual")
    survivor.wait_for("punctual schedule put precious --every 24h && punctual schedule get precious && echo stored", "stored")
    for machine in lost:
        machine.crash()
    for machine in lost:
        shutil.rmtree(machine.root / "var/lib/punctual")
        machine.run("systemctl start punctual")

    back_up, set_aside, restore, add = examples("disaster-recovery", "On machines")
    assert "may lack" in survivor.run(back_up)
    assert "0 problems" in survivor.run("punctual backup verify /var/backups/rescue/*")
    for machine in machines:
        machine.run(set_aside)
    assert "can run again" in survivor.run(restore)
    for machine in lost:
        machine.run("systemctl start punctual")
        assert "is a voter" in survivor.run(add.replace("2", str(machine.number)))
    survivor.crash()
    lost[0].wait_for("punctual schedule list", "precious")


def test_nginx_forwards_to_the_packaged_node(install_on: Callable[[int], Machine]) -> None:
    machine = install_on(1)
    start_alone(machine, "")
    machine.write("nginx.conf", "events {}\nhttp {\n" + examples("deploy", "Behind a load balancer")[0] + "}")
    printed = machine.shell("""cd /etc/punctual
        openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=proxy -keyout key.pem -out certificate.pem
        nginx -c $PWD/nginx.conf
        trap 'nginx -c $PWD/nginx.conf -s stop' EXIT
        curl --fail --insecure --retry 20 -H "Authorization: Bearer $PUNCTUAL_TOKEN" https://10.0.0.1/v1/tenants""")
    assert '"default"' in printed


def test_a_reload_changes_the_peer_secret_under_the_unit(install_on: Callable[[int], Machine]) -> None:
    old, new = install_on(3), install_on(4)
    joining, commands = examples(MANUAL, "Add or remove a node")
    alone = 'admin_token_file = "/etc/punctual/admin-token"\n' + joining.replace("4", "3").replace("true", "false")
    former, latest = "0123" * 16, "4567" * 16
    for machine, config, secret in ((old, alone, former), (new, joining, latest)):
        machine.write("peer-secret", secret)
        machine.write("punctual.toml", config + RAFT)
        machine.run("systemctl start punctual")
    for secrets in (f"{latest}\n{former}", latest):
        old.write("peer-secret", secrets)
        old.run("systemctl reload punctual")
    old.wait_for("punctual queue list && echo ready", "ready")
    assert "is a voter" in old.run(commands)


def test_a_node_joins_with_tls_under_the_unit(install_on: Callable[[int], Machine]) -> None:
    new_key = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
    output(*new_key, "-subj", "/CN=authority", "-keyout", "ca.key", "-out", "ca")
    output(
        *(*new_key, "-subj", "/CN=node", "-CA", "ca", "-CAkey", "ca.key", "-keyout", "key", "-out", "crt"),
        *("-addext", "basicConstraints=CA:FALSE", "-addext", "subjectAltName=IP:10.0.0.3,IP:10.0.0.4"),
    )
    old, new = install_on(3), install_on(4)
    old.scheme = "https"
    joining, commands = examples(MANUAL, "Add or remove a node")
    alone = 'admin_token_file = "/etc/punctual/admin-token"\n' + joining.replace("4", "3").replace("true", "false")
    for machine, config in ((old, alone + examples(MANUAL, "HTTPS")[0]), (new, joining)):
        for name, source in {"certificate": "crt", "key": "key", "peer": "crt", "peer-key": "key", "peer-ca": "ca"}.items():
            machine.write(f"{name}.pem", Path(source).read_text())
        machine.write("peer-secret", "0123" * 16)
        machine.write("punctual.toml", config + examples(MANUAL, "Traffic between nodes")[0] + RAFT)
        machine.run("systemctl start punctual")
    cli = "punctual --ca-file /etc/punctual/peer-ca.pem"
    old.wait_for(f"{cli} queue list && echo ready", "ready")
    assert "removed node 3" in old.run(commands.replace("punctual", cli))
    assert old.service and old.service.wait(60) != 0
    new.run("punctual queue put mail")


def follow(machines: dict[str, Machine], block: str) -> str:
    """Runs each line without variables, on the machine that the last comment named, and starts each new node."""
    name, invitation, everything = "jobs-1", "", ""
    for line in block.splitlines():
        name = [name, *re.findall(r"# on ([\w-]+)", line)][-1]
        machine = machines[name]
        # The machines share a network, in which each loopback address has its own ports.
        address = f"127.0.0.{machine.number}"
        words = line.replace(f"{name}.example", address).replace("INVITATION", invitation)
        if line.startswith("scp "):
            for path in line.split()[1:-1]:
                machines["jobs-2"].write(Path(path).name, machine.shell(f"cat {path}"))
            continue
        printed = machine.shell(f"unset PUNCTUAL_SERVER PUNCTUAL_TOKEN\nPUNCTUAL_REQUEST_TIMEOUT=2m {words}")
        everything += printed
        invitation = [invitation, *re.findall(r"punctual_invitation_\S+", printed)][-1]
        if "is now node" in printed:
            machine.scheme, machine.address = "https", address
            config = machine.shell("cat /etc/punctual/punctual.toml")
            if "--restore" in words:
                assert 'election_max = "2s"' in config, "the restore brings back the old node's settings"
            elif "[raft]" not in config:
                machine.write("punctual.toml", f"{config}\n{RAFT}")
            machine.run("systemctl start punctual")
            machine.wait_for("test ! -e /var/lib/punctual/joining && echo voter", "voter")
    return everything


def test_an_invited_cluster_recovers_from_a_theft_and_a_total_loss(install_on: Callable[[int], Machine]) -> None:
    machines = {name: install_on(number) for number, name in enumerate(("jobs-1", "jobs-2", "jobs-3", "db1"), 1)}
    first, second, stolen, _ = machines.values()
    follow(machines, examples("deploy", "Start a cluster")[0])
    follow(machines, examples("deploy", "Add a host")[0].replace("hooks.slack.com", "127.0.0.1:1"))
    reconnect = examples("disaster-recovery", "Reconnect hosts and applications")[0] + "punctual cluster connection"

    stolen.crash()
    (key,) = re.findall(r"AGE-SECRET-KEY-\S+", follow(machines, examples("disaster-recovery", "A node was stolen")[0]))
    for machine in (first, second):
        machine.run("systemctl stop punctual\nsystemctl start punctual")
    follow(machines, reconnect)
    assert "untrusted" in stolen.shell("! punctual --server https://127.0.0.1:7070 --ca-file /etc/punctual/ca.pem status")

    follow(machines, "punctual backup create /rescue")
    for machine in (first, second):
        machine.crash()
    new = machines["jobs-1"] = install_on(5)
    shutil.copytree(next((first.root / "rescue").iterdir()), new.root / "BACKUP")
    restore = examples("disaster-recovery", "On new machines")[0].strip()
    assert "none of the old addresses" in follow(machines, f"{restore} <<<{key}\npunctual schedule get backup")
    assert "/var/backups/punctual" in new.shell("cat /etc/punctual/backup-defaults.toml")
    follow(machines, reconnect)
    follow(machines, "punctual backup create /again\npunctual backup verify /again/*")
