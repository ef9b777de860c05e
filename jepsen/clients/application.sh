#!/usr/bin/env bash
# The CLI's application of a deployed chaos run. src/chaos/deployed/applications.rs describes its protocol.
queue=$1

submit() {
  local said settings='{}' options=(--kind work --queue "$queue" --payload "{\"id\":\"$1\"}" --output json)
  [[ $1 != timed* ]] || settings='{"timeouts": {"attempt": "10s"}}'
  if said=$("$PUNCTUAL_BIN" execution submit "${options[@]}" --file - <<<"$settings" 2>&1) &&
    [[ $said =~ \"execution_id\":\ ?\"([^\"]+) ]]; then
    echo "accepted $1 ${BASH_REMATCH[1]}"
  else
    echo "failed $1 ${said//$'\n'/ }"
  fi
}
while read -r name; do submit "$name" & done <&0 &

# A job writes to the worker's own output, and does not outlive the worker.
# shellcheck disable=SC2016 # the job's shell expands these
exec "$PUNCTUAL_BIN" worker --queue "$queue" --slots 10 --quiet -- sh -c '
  exec >"/proc/$0/fd/1"
  IFS=\" read -r _ _ _ name _
  echo "started $name $PUNCTUAL_EXECUTION_ID"
  while [ -e "$name" ] && kill -0 "$0"; do sleep 0.3; done
  echo "finished $name $PUNCTUAL_EXECUTION_ID"' $$
