"""Celery's settings. The access key comes from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY."""
import os

broker_url = os.environ["AWS_ENDPOINT_URL"].replace("https://", "sqs://")
broker_transport_options = {"is_secure": True, "polling_interval": 0.01}
task_default_queue = os.environ["QUEUE"]
task_acks_late = True
task_reject_on_worker_lost = True
