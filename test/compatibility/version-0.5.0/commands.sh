# A script written against the command of 0.5.0, for a fresh node at $TIDEMARK_BOOTSTRAP. It covers what that version added. It is never
# changed: if it fails, the command is no longer compatible. `tidemark` is on the PATH, and $WORK is a directory for files.
set -euo pipefail

fail() { echo "commands.sh: $1" >&2; exit 1; }
same() { [ "$1" = "$2" ] || fail "expected '$2', got '$1'"; }
has() { case "$1" in *"$2"*) ;; *) fail "expected '$2' in: $1" ;; esac; }

# Custom ids, priorities and the jobs of a key.
tidemark topic create emails -p 1
tidemark queue add emails -g mailers digest --id digest -k ada
tidemark queue add emails -g mailers alert --id alert --priority 10
has "$(tidemark queue find emails -k ada -o json)" '"waiting"'
same "$(tidemark queue work emails -g mailers -n 1 -- sh -c 'test -n "$TIDEMARK_JOB_IDEMPOTENCY_KEY" && cat')" alert

# Comparisons in filters, and JSON values.
tidemark topic create sales -p 1
printf '{"total":5}\n{"total":50}\n' | tidemark produce sales -q
has "$(tidemark consume sales --offset start -e --filter 'value.total>10' --json-values)" '"value":{"total":50}'

# Runs without a worker.
tidemark topic create workflow.order -p 1
tidemark workflow start order '{"total": 30}' --id a1
tidemark workflow signal order a1 decided true
has "$(tidemark workflow list order --state waiting -o json)" '"a1"'
has "$(tidemark workflow history order a1 -o json)" '"decided"'
tidemark workflow cancel order a1
has "$(tidemark workflow status order a1 -o json)" '"cancelled"'
