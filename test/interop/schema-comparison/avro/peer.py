"""Reads one case per line, and responds with a `PythonResult` (see peers.ts)."""
import base64
import io
import json
import sys

import fastavro

# Python's dates have a smaller range than Avro's, so logical values are compared only with Java.
fastavro.read.LOGICAL_READERS.clear()
fastavro.write.LOGICAL_WRITERS.clear()


def attempt(action):
    try:
        return {"value": action()}
    except Exception as error:
        return {"error": repr(error)[:200]}


def plain(value):
    """Converts numbers and bytes to tagged strings, which JSON does not alter."""
    if isinstance(value, dict):
        return {key: plain(item) for key, item in value.items()}
    if isinstance(value, list):
        return [plain(item) for item in value]
    if isinstance(value, bytes):
        return "bytes " + base64.b64encode(value).decode()
    if type(value) in (int, float):
        return f"{type(value).__name__} {json.dumps(value)}"
    return value


def parse(text):
    return fastavro.parse_schema(json.loads(text))


def read(payload, writer, reader=None, **options):
    return fastavro.schemaless_reader(io.BytesIO(payload), writer, reader, **options)


def rewrite(payload, writer):
    """fastavro selects the branches of unions itself, so the result can be another value."""
    output = io.BytesIO()
    fastavro.schemaless_writer(output, writer, read(payload, writer))
    return {"bytes": base64.b64encode(output.getvalue()).decode(), "plain": plain(read(output.getvalue(), writer))}


def respond(request):
    writer = parse(request["writer"])
    reader = attempt(lambda: parse(request["reader"]))
    return [
        {
            "decoded": attempt(lambda: plain(read(payload, writer))),
            "rewritten": attempt(lambda: rewrite(payload, writer)),
            "resolved": reader if "error" in reader else attempt(lambda: plain(read(payload, writer, reader["value"]))),
        }
        for payload in map(base64.b64decode, request["payloads"])
    ]


for line in sys.stdin.buffer:
    print(json.dumps(attempt(lambda: respond(json.loads(line)))), flush=True)
