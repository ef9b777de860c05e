"""`python -m punctual.celery check APP`."""

from __future__ import annotations

import argparse
import sys

from celery.app.utils import find_app

from . import _check


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m punctual.celery")
    summary = "list what will work, differ or be refused on Punctual; exits with 1 if anything is refused"
    check = parser.add_subparsers(required=True, metavar="COMMAND").add_parser("check", help=summary, description=summary)
    check.add_argument("app", metavar="APP", help="the application, as for `celery -A`")
    check.add_argument("--only", choices=["broker", "beat"], help="check only this part")
    arguments = parser.parse_args()
    try:
        app = find_app(arguments.app)
        app.loader.import_default_modules()
        app.finalize()
    except Exception as error:
        check.error(f"cannot load the Celery application {arguments.app}: {error!r}")
    verdicts = [_check.WORKS, _check.DIFFERS, _check.REFUSED]
    is_refused = False
    for part, findings in (("broker", _check.broker), ("beat", _check.beat)):
        if arguments.only in (None, part):
            sys.stdout.write(f"Punctual as {part}:\n")
            for verdict, text in sorted(findings(app), key=lambda finding: verdicts.index(finding[0])):
                sys.stdout.write(f"  {verdict:8} {text}\n")
                is_refused |= verdict == _check.REFUSED
    return int(is_refused)


if __name__ == "__main__":
    sys.exit(main())
