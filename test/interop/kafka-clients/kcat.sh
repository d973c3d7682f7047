#!/bin/sh
# Test program for kcat; see contract.ts.
bootstrap=$1 command=$2 topic=$3
tab=$(printf '\t')
record='%p\t%o\t%k\t%s\n'
case $command in
  produce) exec kcat -b "$bootstrap" -P -t "$topic" -K "$tab" -X enable.idempotence=true ;;
  fetch) exec kcat -b "$bootstrap" -C -t "$topic" -o beginning -c "$4" -u -q -f "$record" ;;
  group) exec kcat -b "$bootstrap" -G "$4" -c "$5" -u -q -f "$record" -X auto.offset.reset=earliest "$topic" ;;
  *) echo "kcat has no $command" >&2 && exit 2 ;;
esac
