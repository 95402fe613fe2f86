#!/bin/sh
# Tests a running node from Python, with code that grpcio-tools generates from the unmodified
# proto/.
# Usage: tests/clients/python/run.sh STORAGE_HOST:PORT PEER_HOST:PORT
# Needs python3 with venv; everything is installed under target/clients (or $NOMAD_CLIENTS_DIR).
set -eu
if [ $# -ne 2 ]; then
    sed -n '2,4s/^# //p' "$0" >&2
    exit 2
fi
here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../../.." && pwd)
work=${NOMAD_CLIENTS_DIR:-$root/target/clients}
mkdir -p "$work/generated"
[ -x "$work/venv/bin/python" ] || python3 -m venv "$work/venv"
"$work/venv/bin/pip" install --quiet --disable-pip-version-check --requirement "$here/requirements.txt"
"$work/venv/bin/python" -m grpc_tools.protoc --proto_path="$root/proto" \
    --python_out="$work/generated" --grpc_python_out="$work/generated" "$root"/proto/*.proto
PYTHONPATH="$work/generated" exec "$work/venv/bin/python" "$here/client.py" "$1" "$2"
