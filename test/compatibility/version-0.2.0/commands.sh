# A script written against the command of 0.2.0, for a fresh node at $TIDEMARK_BOOTSTRAP. It covers what that version added. It is never
# changed: if it fails, the command is no longer compatible. `tidemark` is on the PATH, and $WORK is a directory for files.
set -euo pipefail

fail() { echo "commands.sh: $1" >&2; exit 1; }
same() { [ "$1" = "$2" ] || fail "expected '$2', got '$1'"; }
has() { case "$1" in *"$2"*) ;; *) fail "expected '$2' in: $1" ;; esac; }
ends() { local wanted=$1 code=0; shift; "$@" >/dev/null 2>&1 || code=$?; same "$code" "$wanted"; }

for topic in logs alerts; do tidemark topic create "$topic" -p 1 --if-not-exists; done

# Transactions, filters and routes.
tidemark route create alerts --from logs --to alerts --filter value.level=error
printf '{"level":"info"}\n{"level":"error"}\n' | tidemark produce logs --atomic -q
same "$(tidemark consume logs --offset start -e --filter value.level=info -f '%v')" '{"level":"info"}'
same "$(tidemark consume alerts --offset start -n 1 -f '%v')" '{"level":"error"}'
has "$(tidemark route describe alerts -o json)" value.level=error
tidemark transaction list

# Job results and tables.
tidemark queue work logs -g counters --results -n 1 -c 1 -- wc -c
same "$(tidemark queue result logs -g counters -p 0 --offset 0 --wait 1m | tr -d ' ')" 16
tidemark table set flags dark-mode on
same "$(tidemark table get flags dark-mode)" on

# Cluster-wide defaults.
has "$(tidemark cluster config -c retention.ms=30d -o json)" retention.ms

# Declarative configuration.
cat >"$WORK/cluster.yaml" <<'YAML'
topics:
  orders: { partitions: 2, retention: 7d }
  large: { cleanup.policy: delete }
acls:
  - { user: shop, operation: [read, write], topic: 'orders*' }
quotas:
  - { user: shop, produce: 10MiB }
schedules:
  yearly: { cron: '0 3 29 2 *', zone: Europe/Berlin, to: orders, value: { of: sales } }
webhooks:
  billing: { topic: large, url: { env: HOOK_URL }, paused: true }
routes:
  large-orders: { from: orders, to: large, filter: value.size=large }
YAML
export HOOK_URL="http://$TIDEMARK_BOOTSTRAP/hook"
ends 11 tidemark diff "$WORK/cluster.yaml"
tidemark apply "$WORK/cluster.yaml" --yes
tidemark diff "$WORK/cluster.yaml"
has "$(tidemark export)" large-orders

# The archive, on a node of its own.
tidemark dev --temporary --port 0 --set limits.disk_min_free=0B --set "archive.url=file://$WORK/archive" --set archive.every=100ms >"$WORK/dev.log" 2>&1 &
node=$!
trap 'kill "$node"; wait "$node" || true' EXIT
until grep -q 'runs at .*;' "$WORK/dev.log"; do kill -0 "$node"; sleep 0.1; done
TIDEMARK_BOOTSTRAP=$(sed -n 's/^tidemark runs at \([^;]*\);.*/\1/p' "$WORK/dev.log")
echo kept | tidemark produce orders -q
tidemark archive status --wait
tidemark archive verify
tidemark archive restore orders --as orders-copy
same "$(tidemark consume orders-copy --offset start -e -f '%v')" kept
