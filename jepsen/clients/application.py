"""The Python application of a deployed chaos run. src/chaos/deployed/applications.rs describes its protocol."""

import json
import os
import sys
import threading
import time

import punctual

# With more arguments, it makes one request for src/chaos/reorder.
if sys.argv[2:]:
    method, path, body, if_none_match = sys.argv[1:]
    try:
        punctual.Client().call(method, path, json.loads(body), headers={"If-None-Match": if_none_match or None})
        sys.stdout.write("ok")
    except punctual.Error as failure:
        sys.stdout.write(str(failure.status if isinstance(failure, punctual.Refused) else failure))
    sys.exit()

app = punctual.App(queue=sys.argv[1])


def say(line: str) -> None:
    # One write, so that the lines of two threads cannot mix.
    os.write(1, f"{line}\n".encode())


@app.task
def work(id: str) -> None:
    job = punctual.current_job()
    say(f"started {id} {job.execution_id}")
    while os.path.exists(id):
        job.check()
        time.sleep(0.1)
    say(f"finished {id} {job.execution_id}")


def submit(name: str) -> None:
    task = work.options(timeout=10) if name.startswith("timed") else work
    try:
        say(f"accepted {name} {task.enqueue(id=name).id}")
    except punctual.Error as error:
        say(f"failed {name} {error}")


def read_names() -> None:
    for line in sys.stdin:
        threading.Thread(target=submit, args=[line.strip()], daemon=True).start()


threading.Thread(target=read_names, daemon=True).start()
app.run()
