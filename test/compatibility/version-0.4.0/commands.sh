# A script written against the command of 0.4.0, for a fresh node at $TIDEMARK_BOOTSTRAP. It covers what that version added. It is never
# changed: if it fails, the command is no longer compatible. `tidemark` is on the PATH, and $WORK is a directory for files.
set -euo pipefail

fail() { echo "commands.sh: $1" >&2; exit 1; }
same() { [ "$1" = "$2" ] || fail "expected '$2', got '$1'"; }
has() { case "$1" in *"$2"*) ;; *) fail "expected '$2' in: $1" ;; esac; }
ends() { local wanted=$1 code=0; shift; "$@" >/dev/null 2>&1 || code=$?; same "$code" "$wanted"; }

# Retrying, replacing and starting jobs.
tidemark topic create charges -p 1
failed=$(tidemark queue add charges -g workers declined)
tidemark queue work charges -g workers --results -n 1 -- sh -c 'exit 65'
tidemark queue retry "$failed"
ends 4 tidemark queue retry "$failed"
tidemark queue cancel "$(tidemark queue add charges -g workers old --dedupe a)" --free-dedupe
replacement=$(tidemark queue add charges -g workers new --dedupe a)
tidemark queue run-now "$(tidemark queue add charges -g workers later --delay 1d)"
tidemark queue work charges -g workers --results -n 3 -- cat
same "$(tidemark queue result "$failed")" declined
same "$(tidemark queue result "$replacement")" new

# Required schemas, encoding and JSON input.
echo '{"type":"record","name":"Payment","fields":[{"name":"cents","type":"int"}]}' >"$WORK/payment.avsc"
tidemark schema register payments-value "$WORK/payment.avsc"
tidemark topic create payments -p 1 -c schema.required=value
echo '[{"cents":1},{"cents":2}]' | tidemark produce payments --array --encode
if echo '{"cents":3}' | tidemark produce payments --no-encode; then fail 'a record without a schema was accepted'; fi
tidemark topic create copies -p 1
tidemark consume payments --offset start -e --decode --json | tidemark produce copies --json
same "$(tidemark consume copies --offset start -e --decode -f '%v')" '{"cents":1}{"cents":2}'
has "$(tidemark queue work payments -g workers --decode -n 1 -- cat)" '{"cents":1}'

# AMQP topology.
tidemark amqp exchange declare events --type topic
tidemark amqp queue declare orders --argument x-message-ttl=60000
tidemark amqp binding declare events orders --routing-key 'order.*'
has "$(tidemark amqp binding list -o json)" 'order.*'
has "$(tidemark amqp queue list -o json)" x-message-ttl
tidemark amqp binding delete events orders --routing-key 'order.*' --yes
tidemark amqp exchange delete events --if-unused --yes
tidemark amqp queue delete orders --if-empty --yes
echo '{"exchanges":[{"vhost":"shop","name":"imported","type":"fanout","durable":true}]}' >"$WORK/definitions.json"
tidemark amqp import "$WORK/definitions.json" --yes
has "$(tidemark amqp exchange list --vhost shop -o json)" imported

# A mirror of the first node, on a second node.
primary=$TIDEMARK_BOOTSTRAP
tidemark topic create invoices -p 1
echo copied | tidemark produce invoices -q
tidemark dev --temporary --port 0 --set limits.disk_min_free=0B >"$WORK/dev.log" 2>&1 &
node=$!
trap 'kill "$node"; wait "$node" || true' EXIT
until grep -q 'runs at .*;' "$WORK/dev.log"; do kill -0 "$node"; sleep 0.1; done
TIDEMARK_BOOTSTRAP=$(sed -n 's/^tidemark runs at \([^;]*\);.*/\1/p' "$WORK/dev.log")
tidemark mirror create standby --from "$primary" --topics 'inv.*'
same "$(tidemark consume invoices --offset start -n 1 -f '%v')" copied
tidemark mirror pause standby
tidemark mirror update standby --throttle 1MiB
has "$(tidemark mirror list -o json)" '"paused"'
tidemark mirror resume standby
tidemark mirror verify standby
tidemark mirror promote standby --yes
has "$(tidemark mirror show standby -o json)" '"promoted"'
tidemark mirror delete standby --yes
