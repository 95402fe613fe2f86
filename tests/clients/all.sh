#!/bin/sh
# Starts a group of three nodes under load and runs every client test against it. Exits 0 if all
# pass.
# Usage: tests/clients/all.sh [path of nomad]        (target/debug/nomad by default: cargo build)
# Needs what the other scripts need: python3 with venv, Java for the TypeScript client, node and
# npm. Skips Swagger UI if Chromium is missing.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../.." && pwd)
nomad=$(realpath "${1:-$root/target/debug/nomad}")
work=${NOMAD_CLIENTS_DIR:-$root/target/clients}
mkdir -p "$work"
dir=$(mktemp -d "$work/group.XXXXXX")
nodes=""
# Stops what this script started, and retains the logs of a failed run.
stop() {
    status=$?
    trap - EXIT INT TERM
    # shellcheck disable=SC2086
    kill $nodes 2>/dev/null || true
    wait
    [ "$status" -ne 0 ] && echo "the logs of the nodes are in $dir" >&2 || rm -rf "$dir"
    exit "$status"
}
trap stop EXIT INT TERM

NETWORK_NAME="clients-$$" BOOTSTRAP_MDNS=false BOOTSTRAP_DISCOVERYWINDOW=1s LOG_FORMAT=json
export NETWORK_NAME BOOTSTRAP_MDNS BOOTSTRAP_DISCOVERYWINDOW LOG_FORMAT

# field NUMBER NAME: prints a field of the node's "Node running" line.
field() {
    sed -n '/"msg":"Node running"/s/.*"'"$2"'":"\([^"]*\)".*/\1/p' "$dir/$1.log" | head -n 1
}

# start NUMBER [option..]: starts a node and waits until it serves.
start() {
    number=$1
    shift
    "$nomad" start --data-dir "$dir/node-$number" "$@" >"$dir/$number.log" 2>&1 &
    nodes="$nodes $!"
    tries=0
    until [ -n "$(field "$number" REST)" ]; do
        tries=$((tries + 1))
        [ "$tries" -lt 300 ] || { echo "node $number does not start" >&2; exit 1; }
        sleep 0.1
    done
}

start 0 --type super-peer
first=$(field 0 overlay | sed 's|/ip4/\([^/]*\)/tcp/\([0-9]*\).*|\1:\2|')
start 1 --bootstrap "$first"
start 2 --bootstrap "$first"
for number in 0 1 2; do
    tries=0
    until curl --fail --silent --output /dev/null "http://$(field "$number" REST)/readyz"; do
        tries=$((tries + 1))
        [ "$tries" -lt 300 ] || { echo "node $number is not ready" >&2; exit 1; }
        sleep 0.1
    done
done
"$nomad" bench --url "http://$(field 2 REST)" --mix get=90,put=10 --concurrency 2 --duration 30m --preload >"$dir/load.log" 2>&1 &
nodes="$nodes $!"

rest=$(field 1 REST)
echo "== the REST examples of the manual"
"$here/examples.sh" "$rest"
echo "== gRPC from Python"
"$here/python/run.sh" "$(field 1 storage)" "$(field 1 peer)"
echo "== a Python client of the OpenAPI document"
"$here/openapi-python.sh" "$rest"
echo "== a TypeScript client of the OpenAPI document"
"$here/openapi-typescript.sh" "$rest"
echo "== Schemathesis"
NOMAD_EXAMPLES=${NOMAD_EXAMPLES:-15} "$here/schemathesis.sh" "$rest"
if [ -n "${CHROMIUM:-$(command -v chromium || true)}" ]; then
    echo "== Swagger UI"
    "$here/swagger.sh" "$rest"
fi
echo "all clients passed"
