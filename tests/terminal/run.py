"""Runs a command on a pseudo-terminal. Standard input is typed at the terminal, and its screen goes to standard output."""

import os
import select
import subprocess
import sys

keyboard, terminal = os.openpty()
command = subprocess.Popen(sys.argv[1:], stdin=terminal, stdout=terminal, stderr=terminal)
destinations = {keyboard: 1, 0: keyboard}
while True:
    has_ended = command.poll() is not None
    ready = select.select(list(destinations), [], [], 0.1)[0]
    if has_ended and keyboard not in ready:
        sys.exit(command.returncode)
    for source in ready:
        if data := os.read(source, 65536):
            os.write(destinations[source], data)
        else:
            del destinations[source]
