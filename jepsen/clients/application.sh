#!/usr/bin/env bash
# The CLI's application of a deployed chaos run. src/chaos/deployed/applications.rs describes its protocol.

# become_request METHOD PATH BODY IF_NONE_MATCH
become_request() {
  local noun=schedule verb
  [[ $2 != /v1/queues/* ]] || noun=queue
  case $1 in
    PUT) verb=(put --file - ${4:+--create-only}) ;;
    PATCH) verb=(set --file -) ;;
    *) verb=(delete) ;;
  esac
  exec "$PUNCTUAL_BIN" $noun "${verb[@]}" "${2##*/}" --output json <<<"$3" 2>&1
}

# With more arguments, it makes one request for src/chaos/reorder.
if [ $# -gt 1 ]; then
  if [ -n "${ABANDONED_METHOD:-}" ]; then
    become_request "$ABANDONED_METHOD" "$2" "${ABANDONED_BODY:-}" >/dev/null &
    read -r _
    signal=KILL
    [ "$ABANDONED_METHOD" != DELETE ] || signal=TERM
    { kill -s $signal $! && wait $!; } 2>/dev/null
  fi
  said=$(become_request "$@") && said=ok
  [[ ! $said =~ \"status\":\ ?(4[0-9]+) ]] || said=${BASH_REMATCH[1]}
  echo "$said"
  exit 0
fi

queue=$1
# Each application stands for a machine of its own. Commands with the same temporary directory share a write epoch, so a
# write that hangs on one route would hold up the other routes.
export TMPDIR=$PWD/tmp-$queue
mkdir -p "$TMPDIR"

submit() {
  local said settings='{}' options=(--kind work --queue "$queue" --payload "{\"id\":\"$1\"}" --output json)
  [[ $1 != timed* ]] || settings='{"timeouts": {"attempt": "10s"}}'
  [[ $1 != *.* ]] || options+=(--sequence "${1%.*}")
  if said=$("$PUNCTUAL_BIN" execution submit "${options[@]}" --file - <<<"$settings" 2>&1) &&
    [[ $said =~ \"execution_id\":\ ?\"([^\"]+) ]]; then
    echo "accepted $1 ${BASH_REMATCH[1]}"
  else
    echo "failed $1 ${said//$'\n'/ }"
  fi
}
while read -ra names; do
  for name in "${names[@]}"; do submit "$name"; done &
done <&0 &

# A job writes to the worker's own output, and does not outlive the worker.
# shellcheck disable=SC2016 # the job's shell expands these
exec "$PUNCTUAL_BIN" worker --queue "$queue" --slots 10 --quiet -- sh -c '
  exec >"/proc/$0/fd/1"
  IFS=\" read -r _ _ _ name _
  echo "started $name $PUNCTUAL_EXECUTION_ID"
  while [ -e "$name" ] && kill -0 "$0"; do sleep 0.3; done
  case $name in *.*) echo "$name $PUNCTUAL_EXECUTION_ID $PUNCTUAL_FENCING_TOKEN" >>"${name%.*}" ;; esac
  echo "finished $name $PUNCTUAL_EXECUTION_ID"' $$
