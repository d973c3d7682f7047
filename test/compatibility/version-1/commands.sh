# A script as somebody wrote it against version 1 of the command, for a fresh node at $TIDEMARK_BOOTSTRAP. It is never changed: when it fails, the command has broken
# its promise. `tidemark` is on the PATH, $WORK is an empty directory.
set -euo pipefail

fail() { echo "commands.sh: $1" >&2; exit 1; }
same() { [ "$1" = "$2" ] || fail "expected '$2', got '$1'"; }
has() { case "$1" in *"$2"*) ;; *) fail "expected '$2' in: $1" ;; esac; }
ends() { local wanted=$1 code=0; shift; "$@" >/dev/null 2>&1 || code=$?; same "$code" "$wanted"; }

# Topics.
tidemark topic create orders --partitions 3 --replicas 1 --config retention.ms=30d -c durability=fsync
tidemark topic create orders2 -p 1 -r 1 --dry-run
has "$(tidemark topic list -o json)" '"orders"'
has "$(tidemark topic describe orders --output yaml)" 'retention.ms'
tidemark topic alter orders -c max.message.bytes=2MiB --reset retention.ms
tidemark topic grow orders --partitions 4
ends 4 tidemark topic create orders
ends 3 tidemark topic describe nothing
ends 2 tidemark topic create

# Records in, records out.
printf 'c1:first\nc2:second\r\nc1:third\n' | tidemark produce orders --key-separator : -H source=script --header run=1 --compression zstd --acks all --quiet
printf 'fourth\n' >"$WORK/lines"
tidemark produce orders --file "$WORK/lines" --key c3 --partition 0 --rate 100 --delivery-timeout 30s -q
same "$(tidemark consume orders --offset start -e -f '%k=%v %h\n' | sort | head -1)" 'c1=first source=script,run=1'
same "$(tidemark consume orders --offset start --exit-at-end -f '%k=%v\n' | sort | tr '\n' ' ')" 'c1=first c1=third c2=second c3=fourth '
same "$(tidemark consume orders -p 0 --offset -1 -n 1 -q -f '%t %p %v %K %S %%\n')" 'orders 0 fourth 2 6 %'
has "$(tidemark consume orders --offset @-1h:end --num 4 -o jsonl)" '"value":"third"'
same "$(tidemark consume orders --partitions 0 --offset 0:0 -f '%v')" ''

# Groups.
same "$(tidemark consume orders --group readers --offset start -n 4 -q -f '%v\n' | wc -l | tr -d ' ')" 4
has "$(tidemark group list -o json)" '"readers"'
has "$(tidemark group describe readers)" orders
has "$(tidemark group lag readers -o json)" '"lag": 0'
has "$(tidemark group lag)" readers
tidemark group reset readers --to earliest --dry-run
tidemark group reset readers --to -1 --topic orders:0 --yes
tidemark group reset readers --to orders:0=1 -y
tidemark group delete readers --topic orders:1 --yes
tidemark group delete readers --yes

# The cluster.
has "$(tidemark offsets orders -o json)" '"highWatermark"'
has "$(tidemark cluster status)" 1
has "$(tidemark cluster health --wait 20s -o json)" healthy
has "$(tidemark cluster nodes -o json)" '"node": 1'
has "$(tidemark cluster quorum -o yaml)" leader
has "$(tidemark cluster leaders)" orders
tidemark cluster leaders elect --topic orders
tidemark cluster reassign list
tidemark cluster reassign move orders 0 1
tidemark cluster undrain 1

# Without a node.
has "$(tidemark config print --set limits.fetch_bytes=1MiB --data-dir "$WORK/data" -o json)" 1MiB
has "$(tidemark config describe)" session_timeout
has "$(tidemark completion bash)" tidemark
export XDG_CONFIG_HOME=$WORK/config
tidemark context add here "$TIDEMARK_BOOTSTRAP"
tidemark context use here
has "$(tidemark context list -o json)" here
has "$(tidemark topic list --context here)" orders
tidemark context remove here
same "$(tidemark --version)" "$(tidemark version)"

# Measuring.
has "$(tidemark bench produce --records 500 --size 100B --batch 16KiB --durability none --compression lz4 -p 2 -o json)" records
has "$(tidemark bench e2e --rate 100 --duration 1s --size 100B -o json)" p99

tidemark topic delete orders --yes
