# A script written against the command of 0.3.0, for a fresh node at $TIDEMARK_BOOTSTRAP. It covers what that version added. It is never
# changed: if it fails, the command is no longer compatible. `tidemark` is on the PATH, and $WORK is a directory for files.
set -euo pipefail

fail() { echo "commands.sh: $1" >&2; exit 1; }
same() { [ "$1" = "$2" ] || fail "expected '$2', got '$1'"; }
has() { case "$1" in *"$2"*) ;; *) fail "expected '$2' in: $1" ;; esac; }
ends() { local wanted=$1 code=0; shift; "$@" >/dev/null 2>&1 || code=$?; same "$code" "$wanted"; }

# Jobs with ids, deduplication and dependencies.
tidemark topic create clips -p 1 -c backlog.max.records=1000
first=$(tidemark queue add clips -g counters four --dedupe a --expires 1h)
duplicate=$(tidemark queue add clips -g counters other --dedupe a)
last=$(tidemark queue add clips -g counters second --after "$first")
tidemark queue work clips -g counters --results -n 2 --global-concurrency 1 -- wc -c
same "$(tidemark queue result "$duplicate" --wait 1m | tr -d ' ')" 4
has "$(tidemark queue status "$last" -o json)" completed

# Schemas.
echo '{"type":"record","name":"Order","fields":[{"name":"country","type":"string"}]}' >"$WORK/order.avsc"
tidemark schema register orders-value "$WORK/order.avsc"
tidemark schema check orders-value "$WORK/order.avsc"
has "$(tidemark schema list -o json)" orders-value
has "$(tidemark schema show orders-value)" country

# Pruning.
echo 'topics: { clips: { partitions: 1 } }' >"$WORK/cluster.yaml"
tidemark diff "$WORK/cluster.yaml"
ends 11 tidemark diff "$WORK/cluster.yaml" --prune
tidemark apply "$WORK/cluster.yaml" --prune --yes
tidemark diff "$WORK/cluster.yaml" --prune

# Restore points and undeletion, on a node of its own.
tidemark dev --temporary --port 0 --set limits.disk_min_free=0B --set "archive.url=file://$WORK/archive" --set archive.every=100ms >"$WORK/dev.log" 2>&1 &
node=$!
trap 'kill "$node"; wait "$node" || true' EXIT
until grep -q 'runs at .*;' "$WORK/dev.log"; do kill -0 "$node"; sleep 0.1; done
TIDEMARK_BOOTSTRAP=$(sed -n 's/^tidemark runs at \([^;]*\);.*/\1/p' "$WORK/dev.log")
echo kept | tidemark produce orders -q
tidemark archive point
tidemark topic delete orders --yes
tidemark archive restore orders
same "$(tidemark consume orders --offset start -e -f '%v')" kept
