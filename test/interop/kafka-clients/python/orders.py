"""Shared by the Python client programs: line input and output, and command dispatch. ../contract.ts specifies the commands."""
import json
import os
import sys

# Connection settings for the client library.
SETTINGS = json.loads(os.environ.get("KAFKA_SETTINGS", "{}"))


def lines():
    """Yields the key and the value of each input line as it arrives."""
    for line in sys.stdin.buffer:
        yield line.rstrip(b"\n").split(b"\t")


def show(partition, offset, key, value):
    line = b"%d\t%d\t%s\t%s\n" % (partition, offset, key, value)
    sys.stdout.buffer.write(line)
    sys.stdout.buffer.flush()


def obey(program):
    """Creates the program with the bootstrap addresses, and calls the method named on the command line."""
    bootstrap, command, *words = sys.argv[1:]
    getattr(program(bootstrap), command)(*words)
