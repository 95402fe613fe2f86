#!/bin/sh
# Generates a Python client from a running node's unmodified OpenAPI document, and tests it. Any
# part of the document that the generator cannot handle is an error.
# Usage: tests/clients/openapi-python.sh REST_HOST:PORT
# Needs python3 with venv; installs openapi-python-client under target/clients (or $NOMAD_CLIENTS_DIR).
set -eu
if [ $# -ne 1 ]; then
    sed -n '2,5s/^# //p' "$0" >&2
    exit 2
fi
here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../.." && pwd)
work=${NOMAD_CLIENTS_DIR:-$root/target/clients}
mkdir -p "$work"
[ -x "$work/venv/bin/python" ] || python3 -m venv "$work/venv"
"$work/venv/bin/pip" install --quiet --disable-pip-version-check 'openapi-python-client>=0.26,<1'
# The generator formats its output with ruff, which is in the same venv.
PATH="$work/venv/bin:$PATH" "$work/venv/bin/openapi-python-client" generate --url "http://$1/nomad/openapi.json" \
    --output-path "$work/openapi-python" --overwrite --config "$here/openapi-python.yaml" --fail-on-warning
PYTHONPATH="$work/openapi-python" exec "$work/venv/bin/python" "$here/openapi-python.py" "http://$1"
