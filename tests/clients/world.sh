#!/bin/sh
# Tests a running node's map in headless Chromium: cells, a moving node and a killed node.
# Usage: tests/clients/world.sh REST_HOST:PORT WALKER VICTIM [directory for the pictures]
# WALKER is the REST address of another peer, VICTIM the process id of a third member of its group. There have to be two groups.
# Needs node, npm and Chromium, as swagger.sh does.
set -eu
if [ $# -lt 3 ]; then
    sed -n '2,5s/^# //p' "$0" >&2
    exit 2
fi
here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../.." && pwd)
work=${NOMAD_CLIENTS_DIR:-$root/target/clients}
pictures=${4:-$work/world}
chromium=${CHROMIUM:-$(command -v chromium || true)}
if [ -z "$chromium" ]; then
    echo "no Chromium: set CHROMIUM or install the package \"chromium\"" >&2
    exit 1
fi
mkdir -p "$work" "$pictures"
[ -d "$work/node_modules/playwright-core" ] ||
    npm install --silent --no-audit --no-fund --no-save --prefix "$work" playwright-core@1
PLAYWRIGHT_FROM="$work/" exec node "$here/world.mjs" "$1" "$2" "$3" "$pictures" "$chromium"
