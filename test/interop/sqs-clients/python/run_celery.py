"""The test program for Celery. See ../contract.ts."""
import os
import signal
import sys

from celery import Celery

app = Celery("tasks")
app.config_from_object("celeryconfig")


def report(event, task):
    # Celery redirects sys.stdout to its log.
    os.write(1, f"{event} {task}\n".encode())


@app.task(name="handle", bind=True)
def handle(self, task):
    if task.startswith("retried") and self.request.retries == 0:
        raise self.retry(countdown=1)
    if task.startswith("stalled") and os.path.exists(os.environ["STALL_FILE"]):
        report("stalled", task)
        signal.pause()
    report("done", task)


def send(task):
    try:
        handle.apply_async([task], countdown=2 if task.startswith("delayed") else None)
        report("sent", task)
    except Exception as error:
        print(repr(error), file=sys.stderr)
        report("failed", task)


if sys.argv[1] == "work":
    app.worker_main(["--quiet", "worker", "--concurrency=2"])
else:
    for line in sys.stdin:
        send(line.strip())
