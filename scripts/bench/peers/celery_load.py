"""One benchmark round: `celery_load.py BROKER_URL QUEUE COUNT` sends tasks, runs them, and prints both rates as JSON."""
import json
import os
import signal
import subprocess
import sys
import time

from celery import Celery

broker, queue, count = sys.argv[1], sys.argv[2], int(sys.argv[3])
app = Celery("bench", broker=broker)
app.conf.update(
    broker_transport_options={"polling_interval": 0.01, "wait_time_seconds": 1} if broker.startswith("sqs:") else {"confirm_publish": True},
    task_default_queue=queue,
    task_default_queue_type="quorum" if queue.startswith("quorum-") else "classic",
    task_acks_late=True,
    worker_prefetch_multiplier=16,
    worker_enable_remote_control=False,
)


@app.task(name="report")
def report(_payload):
    os.write(1, b".")


def rate_of(step):
    """The first step is not timed, because it includes the start-up."""
    step()
    start = time.monotonic()
    for _ in range(count):
        step()
    return count / (time.monotonic() - start)


def run_tasks():
    with subprocess.Popen([sys.executable, *sys.argv, "worker"], stdout=subprocess.PIPE, start_new_session=True) as worker:

        def await_task():
            if worker.stdout.read(1) != b".":
                raise RuntimeError("the worker exited or printed unexpected output")

        try:
            return rate_of(await_task)
        finally:
            # A graceful shutdown of the process pool sometimes takes 30 s.
            os.killpg(worker.pid, signal.SIGKILL)
            worker.communicate()


if sys.argv[4:] == ["worker"]:
    app.worker_main(["--quiet", "worker", "--concurrency=2", "--without-gossip", "--without-mingle", "--without-heartbeat"])
else:
    print(json.dumps({"send": rate_of(lambda: report.delay("x" * 200)), "run": run_tasks()}))
