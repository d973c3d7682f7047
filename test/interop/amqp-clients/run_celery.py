"""The test program for Celery. See `clients.ts` for its commands."""
import itertools
import os
import queue
import ssl
import subprocess
import sys
import threading
import time

import celery

TIMEOUT = 120
urls = os.environ["AMQP_URLS"].split()

app = celery.Celery("tasks", broker=urls, backend="rpc://")
app.conf.update(task_acks_late=True, broker_transport_options={"confirm_publish": True})
if urls[0].startswith("amqps:"):
    app.conf.broker_use_ssl = {"ca_certs": os.environ["SSL_CERT_FILE"], "cert_reqs": ssl.CERT_REQUIRED, "server_hostname": "localhost"}


@app.task
def double(number):
    return 2 * number


@app.task(bind=True)
def retried(task):
    if task.request.retries == 0:
        raise task.retry(countdown=0.1)
    return task.request.retries


@app.task(bind=True)
def crash(task):
    if not task.request.delivery_info["redelivered"]:
        os._exit(1)
    return "redelivered"


@app.task(ignore_result=True)
def report(number):
    # Celery redirects sys.stdout to its log.
    os.write(1, b"%d\n" % number)


def start_worker():
    environment = {**os.environ, "AMQP_URLS": urls[-1]}
    return subprocess.Popen([sys.executable, __file__, "work"], env=environment, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL)


def exit_with_parent():
    sys.stdin.read()
    os._exit(0)


def capture_events():
    events, ready = queue.Queue(), threading.Event()
    receiver = app.events.Receiver(app.connection(), handlers={"task-succeeded": events.put})
    receiver.on_consume_ready = lambda *arguments, **options: ready.set()
    threading.Thread(target=receiver.capture, daemon=True).start()
    assert ready.wait(TIMEOUT)
    return events


def check():
    worker = start_worker()
    events = capture_events()
    results = [double.delay(number) for number in range(20)]
    assert [result.get(TIMEOUT) for result in results] == list(range(0, 40, 2))
    print("results")
    assert events.get(timeout=TIMEOUT)["uuid"] == results[0].id
    print("events")
    assert list(app.control.inspect(timeout=TIMEOUT, limit=1).ping().values()) == [{"ok": "pong"}]
    print("ping")
    # Waiting tasks must not use up the prefetch, which is 4.
    for number in range(10):
        double.apply_async([number], countdown=1000)
    assert retried.delay().get(TIMEOUT) == 1
    print("countdown and retry")
    result = crash.delay()
    worker.wait(TIMEOUT)
    worker = start_worker()
    assert result.get(TIMEOUT) == "redelivered"
    print("worker crash")
    worker.kill()


def publish():
    for number in itertools.count():
        try:
            report.delay(number)
            print(number)
        except celery.exceptions.OperationalError as error:
            print(repr(error), file=sys.stderr)
        time.sleep(0.05)


def work():
    threading.Thread(target=exit_with_parent, daemon=True).start()
    app.worker_main(["--quiet", "worker", "--pool=solo", "--concurrency=1", "--task-events", f"--hostname=worker-{os.getpid()}"])


{"check": check, "publish": publish, "work": work}[sys.argv[1]]()
