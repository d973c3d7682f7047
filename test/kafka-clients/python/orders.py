"""What the programs in Python share: lines in and out, and commands by their names. What they do stands in ../contract.ts."""
import json
import os
import sys

# Of the client library: how it connects.
SETTINGS = json.loads(os.environ.get("KAFKA_SETTINGS", "{}"))


def lines():
    """Yields the key and the value of each line of the input, when it comes."""
    for line in sys.stdin.buffer:
        yield line.rstrip(b"\n").split(b"\t")


def show(partition, offset, key, value):
    line = b"%d\t%d\t%s\t%s\n" % (partition, offset, key, value)
    sys.stdout.buffer.write(line)
    sys.stdout.buffer.flush()


def obey(program):
    """Calls the method of a program that the command line names. It is made with the addresses of the cluster."""
    bootstrap, command, *words = sys.argv[1:]
    getattr(program(bootstrap), command)(*words)
