#!/bin/sh
# Generates a TypeScript client (typescript-fetch) from a running node's unmodified OpenAPI
# document, and type-checks it.
# Usage: tests/clients/openapi-typescript.sh REST_HOST:PORT
# Needs python3 with venv, Java 11 and npm; installs openapi-generator and TypeScript under target/clients (or $NOMAD_CLIENTS_DIR).
set -eu
if [ $# -ne 1 ]; then
    sed -n '2,4s/^# //p' "$0" >&2
    exit 2
fi
here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../.." && pwd)
work=${NOMAD_CLIENTS_DIR:-$root/target/clients}
mkdir -p "$work"
[ -x "$work/venv/bin/python" ] || python3 -m venv "$work/venv"
"$work/venv/bin/pip" install --quiet --disable-pip-version-check 'openapi-generator-cli>=7.15,<8'
[ -d "$work/node_modules/typescript" ] ||
    npm install --silent --no-audit --no-fund --no-save --prefix "$work" typescript@5
curl --fail --silent --show-error --output "$work/openapi.json" "http://$1/nomad/openapi.json"
made=$work/openapi-typescript
rm -rf "$made"
"$work/venv/bin/openapi-generator-cli" generate -i "$work/openapi.json" -g typescript-fetch -o "$made" >"$work/openapi-typescript.log" 2>&1 || {
    cat "$work/openapi-typescript.log" >&2
    exit 1
}
"$work/node_modules/.bin/tsc" --noEmit --strict --target es2020 --module esnext --moduleResolution node --lib es2020,dom "$made/index.ts"
# A get must return bytes.
grep -q 'async getObject(.*Promise<runtime.HttpFile>' "$made/apis/ObjectsApi.ts"
echo "ok: the TypeScript client compiles"
