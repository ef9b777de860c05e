"""Each package runs a job after the commands of the install guide."""

import re
import shutil
import subprocess
from pathlib import Path

import manual
import pytest
from commands import output
from manual import CHECKOUT, GUIDE, Finder, shell

NAMESPACES = "unshare --net --mount --pid --kill-child --mount-proc"
# apt changes a copy-on-write view of this machine. No systemd runs there, so a function starts the unit's command as its user.
SCRATCH_MACHINE = r"""
ip link set lo up
mount -t tmpfs tmpfs /run
for folder in /etc /usr /var; do
  mkdir -p /run/{upper,work}$folder
  mount -t overlay overlay -o lowerdir=$folder,upperdir=/run/upper$folder,workdir=/run/work$folder $folder
done
[ -L /lib ]
sudo() { "$@"; }
systemctl() {
  [ "$*" = "enable --now punctual" ]
  setting() { sed -n "s/^$1=//p" /lib/systemd/system/punctual.service; }
  for folder in $(setting StateDirectory); do install -d -o "$(setting User)" "/var/lib/$folder"; done
  (cd "$(setting WorkingDirectory)" && runuser -u "$(setting User)" -- $(setting ExecStart) || kill 0) &
}
"""


def test_the_debian_package(release: Finder) -> None:
    if subprocess.run([*NAMESPACES.split(), "true"], capture_output=True).returncode:
        pytest.skip("creating namespaces needs root")
    install, _, job = manual.blocks(GUIDE, "sh")
    shutil.copy(release("*.deb"), ".")
    printed = shell(f'{NAMESPACES} bash -ec "$SCRIPT"', SCRIPT=SCRATCH_MACHINE + install + job)
    assert "Hello" in printed and "succeeded" in printed


def test_the_debian_package_has_the_alert_rules_and_the_dashboard(release: Finder) -> None:
    output("dpkg-deb", "--extract", release("*.deb"), ".")
    folder = Path(manual.command(GUIDE, "| `punctual_*.deb`").lstrip("/"))
    for name, content in (("alerts.yml", "- alert:"), ("grafana.json", '"panels"')):
        assert content in (folder / name).read_text()
        assert Path("usr/share/doc/punctual/docs/guides/../../config/monitoring", name).samefile(folder / name)


def test_the_server_wheel(release: Finder) -> None:
    _, install, job = manual.blocks(GUIDE, "sh")
    shutil.copy(release("punctual_server-*.whl"), ".")
    address = manual.free_address()
    printed = shell(manual.in_venv(install + job), PUNCTUAL_LISTEN=address, PUNCTUAL_SERVER=f"http://{address}")
    assert "Hello" in printed and "succeeded" in printed


def test_the_client_wheel(release: Finder) -> None:
    shutil.copy(release("punctual_client-*.whl"), ".")
    shell(manual.in_venv(manual.command(GUIDE, "- [Python]")))
    manual.python_runs_a_job(release)


def test_the_npm_package(release: Finder) -> None:
    shutil.copy(release("punctual-npm-*.tgz"), ".")
    Path("package.json").write_text("{}")
    shell(manual.command(GUIDE, "- [TypeScript]"), npm_config_offline="true")
    manual.typescript_runs_a_job(release)


def test_the_go_archive(release: Finder) -> None:
    shutil.copy(release("punctual-go-*.tgz"), ".")
    shell("go mod init example.com/app\n" + manual.command(GUIDE, "- [Go]"))
    manual.go_runs_a_job(release, Path("punctual-go"))


def test_no_page_installs_the_package_of_another_project() -> None:
    foreign = re.compile(r"""\b(pip[3x]?|uv|p?npm|yarn|cargo) (install|add|i)( -\S+)* ["']?punctual(?![-\w]|@npm:| ?@ ?git)""")
    assert foreign.search("pip install -U 'punctual[django]'") and foreign.search("pnpm add punctual@latest")
    pages = output("git", "-C", CHECKOUT, "ls-files", "*.md", "*.html", "clients/python/src/*.py").splitlines()
    assert [page for page in pages if foreign.search((CHECKOUT / page).read_text())] == []
