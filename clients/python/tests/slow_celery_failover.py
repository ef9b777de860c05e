"""django-celery-beat in replicas that die, hang and stop. Run it with `celery-acceptance/run failover`."""

import itertools
import re
import signal
import subprocess
import sys
import time

import pytest
from conftest import HERE, PATIENCE, until

SETTINGS = """
SECRET_KEY, USE_TZ, INSTALLED_APPS = "x", True, ["django_celery_beat"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db"}}
"""
APP = """
import celery
app = celery.Celery("shop")
app.config_from_object("django.conf:settings", namespace="CELERY")
"""
ENTRIES = """
from django_celery_beat.models import IntervalSchedule, PeriodicTask
for name, seconds in (("often", 2), ("daily", 86_400), ("weekly", 604_800)):
    interval = IntervalSchedule.objects.create(every=seconds, period="seconds")
    PeriodicTask.objects.create(name=name, task=name, interval=interval, last_run_at="2020-01-01T00:00Z")
"""
BEAT = sys.executable, "-m", "celery", "-A", "shop", "beat"


def python(*words):
    return subprocess.run([sys.executable, "-m", *words], check=True, stdout=subprocess.PIPE, text=True).stdout


@pytest.fixture
def site(celery_site, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "settings")
    monkeypatch.setenv("CELERY_BROKER_URL", celery_site.url)
    (tmp_path / "shop.py").write_text(APP)
    return celery_site


def test_beat_and_check_warn_about_entries_in_the_database(site, tmp_path, spawn):
    (tmp_path / "settings.py").write_text(f'{SETTINGS}CELERY_BEAT_SCHEDULER = "punctual.celery:Scheduler"')
    assert "differs  django-celery-beat is installed" in python("punctual.celery", "check", "shop")
    (log := tmp_path / "log").touch()
    spawn(*BEAT, "--logfile", log, cwd=tmp_path)
    until(lambda: "django-celery-beat is installed" in log.read_text())


def test_a_standby_takes_over_within_a_minute(site, tmp_path, spawn):
    def senders():
        time.sleep(0.5)
        return [int(re.search(r"\d+", job["payload"]["headers"]["origin"])[0]) for job in site.jobs(kind="often")]

    guide = (HERE.parents[2] / "docs/guides/celery-beat.md").read_text()
    (tmp_path / "settings.py").write_text(SETTINGS + re.search(r"```python\n(CELERY_.*?)```", guide, re.S)[1])
    python("django", "migrate")
    python("django", "shell", "-c", ENTRIES)
    assert "runs DatabaseScheduler in one replica" in python("punctual.celery", "check", "shop")
    replicas = {one.pid: one for one in (spawn(*BEAT, cwd=tmp_path) for _ in range(5))}
    holders = until(senders)[:1]
    for number in (signal.SIGKILL, signal.SIGSTOP, signal.SIGKILL, signal.SIGTERM):
        until(lambda: senders()[-3:] == holders[-1:] * 3)
        time.sleep(0.5)  # a replica that hangs while it writes would keep SQLite locked
        holder, began = replicas[holders[-1]], time.monotonic()
        holder.send_signal(number)
        until(lambda: senders()[-1] != holders[-1])
        print(f"{number.name}: a standby sent a task after {time.monotonic() - began:.0f} s")
        assert time.monotonic() - began < 60
        holders.append(senders()[-1])
        holder.send_signal(signal.SIGCONT)
    assert holder.wait(PATIENCE) == 0
    assert [pid for pid, _ in itertools.groupby(senders())] == holders
    assert len(site.jobs(kind="daily")) == len(site.jobs(kind="weekly")) == 1
    assert "beat-lease" not in str(site.client.call("GET", "/v1/problems"))
