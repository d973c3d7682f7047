# A script written against version 2 of the command, for a fresh node at $TIDEMARK_BOOTSTRAP. It covers what version 2 added. It is never
# changed: if it fails, the command is no longer compatible. `tidemark` is on the PATH, and $WORK is a directory for files.
set -euo pipefail

fail() { echo "commands.sh: $1" >&2; exit 1; }
same() { [ "$1" = "$2" ] || fail "expected '$2', got '$1'"; }
has() { case "$1" in *"$2"*) ;; *) fail "expected '$2' in: $1" ;; esac; }
ends() { local wanted=$1 code=0; shift; "$@" >/dev/null 2>&1 || code=$?; same "$code" "$wanted"; }

for topic in jobs later quiet; do tidemark topic create "$topic" -p 1; done

# Users, tokens, ACLs and quotas.
printf 'the first password\n' | tidemark user create app --password-stdin
printf 'the second password\n' >"$WORK/password"
tidemark user passwd app --new-password-file "$WORK/password"
has "$(tidemark user list --user app --password-file "$WORK/password" -o json)" '"app"'
tidemark token create app --name deploy --expires 90d >"$WORK/token"
has "$(tidemark token list app --token-file "$WORK/token" -o json)" '"deploy"'
tidemark token delete app deploy --yes
tidemark acl grant app --read --write --topic 'orders.*' --group billing
tidemark acl grant app --deny --operation write --topic orders.secret
has "$(tidemark acl list app -o json)" 'orders.*'
tidemark acl check app write orders.eu
tidemark acl revoke app --write --topic 'orders.*' --yes
tidemark quota set --for-user app --produce 1MiB --consume 2MiB
has "$(tidemark quota list -o json)" '"app"'
tidemark quota delete --for-user app --yes
tidemark user delete app --yes

# Queues and dead letters.
printf 'a:good\nb:bad\n' | tidemark produce jobs --key-separator : -q
tidemark queue work jobs -g workers -n 2 -c 1 --attempts 3 --backoff 1s --lease 1m --by-key -- sh -c '[ "$TIDEMARK_JOB_KEY=$(cat)" = a=good ] || exit 65'
same "$(tidemark consume jobs -e -n 1 -f '%v')" good
until tidemark queue dead list jobs -g workers -o json | grep -q bad; do sleep 0.1; done
tidemark queue dead redrive jobs -g workers --key b --rate 100 --yes
has "$(tidemark queue stats jobs -g workers -o json)" '"ready": 1'
has "$(tidemark queue peek jobs -g workers -n 5 -o json)" bad
has "$(tidemark queue list -o json)" '"workers"'
tidemark queue retry jobs -g workers
tidemark queue purge jobs -g workers --yes
tidemark queue dead drop jobs -g workers --since -2d --dry-run
tidemark group pause workers
tidemark group resume workers

# Delayed records and schedules.
echo delayed | tidemark produce later --delay 10ms -q
has "$(tidemark consume --regex '^lat' --offset start -n 1 --json)" '"value":"delayed"'
tidemark schedule create yearly --cron '0 3 29 2 *' --zone Europe/Berlin --to later --key k --value scheduled -H source=script
tidemark schedule run-now yearly
same "$(tidemark consume later --offset 1 -n 1 -f '%k=%v')" k=scheduled
tidemark schedule pause yearly
has "$(tidemark schedule list -o json)" Europe/Berlin
tidemark schedule resume yearly
tidemark schedule delete yearly --yes

# Webhooks. The topic stays empty, so nothing is sent.
has "$(tidemark push create hook --topic quiet --to "http://$TIDEMARK_BOOTSTRAP/hook" --filter key=a -H x-source=script --from-start)" whsec_
tidemark push update hook --attempts 3 --backoff 1s --concurrency 2 --answer-within 5s
has "$(tidemark push rotate-secret hook)" whsec_
tidemark push pause hook
has "$(tidemark push describe hook -o json)" key=a
tidemark push resume hook
has "$(tidemark push list -o json)" '"hook"'
tidemark push delete hook --yes
ends 3 tidemark push describe hook

# Certificates.
tidemark cert create --out "$WORK/certs" --host localhost --days 30
for file in ca.pem node.pem node.key admin.pem admin.key cluster.secret; do [ -s "$WORK/certs/$file" ] || fail "no $file"; done
