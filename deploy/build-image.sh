#!/bin/sh
# Builds the container image, with docker or with podman.
#
#   deploy/build-image.sh [--binary FILE] [NAME[:TAG] [FLAG..]]
#
# NAME defaults to `nomad`. Flags are passed to the build, such as --build-arg BUILD_IMAGE=registry.local/rust:1.100 or --platform.
# --binary packages an existing binary. It must run on this machine, whose libraries are copied into the image.
# ENGINE selects the program if both are installed: ENGINE=podman deploy/build-image.sh
set -eu
cd "$(dirname "$0")/.."

usage() { sed -n '2,8p' "$0" | cut -c3- >&2; exit 2; }

binary=
case ${1-} in
--binary) [ $# -ge 2 ] || usage; binary=$2; shift 2 ;;
esac
case ${1-} in
-*) usage ;;
'') name=nomad ;;
*) name=$1; shift ;;
esac

if [ -z "${ENGINE-}" ]; then
    for ENGINE in docker podman ''; do
        # The docker client can be installed without a running daemon.
        if [ -n "$ENGINE" ] && "$ENGINE" info >/dev/null 2>&1; then break; fi
    done
    [ -n "$ENGINE" ] || { echo "neither docker nor podman responds: start one, or set ENGINE" >&2; exit 1; }
fi
# Podman's default image format (OCI) drops the health check.
case $ENGINE in
*podman*) set -- --format docker "$@" ;;
esac

version=$(sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"/\1/p' Cargo.toml)
revision=$(git describe --always --dirty 2>/dev/null || echo unknown)
from=.
file=deploy/Dockerfile
if [ -n "$binary" ]; then
    from=$(mktemp -d)
    trap 'rm -rf "$from"' EXIT
    deploy/bundle.sh "$binary" "$from/bundle"
    # The Dockerfile without its build stage.
    file=$from/Dockerfile
    sed -e '/ AS build$/,/^$/d' -e 's|--from=build ||' -e 's| /bundle/| bundle/|' deploy/Dockerfile > "$file"
fi
$ENGINE build -f "$file" -t "$name" --build-arg VERSION="$version" --build-arg REVISION="$revision" "$@" "$from"
$ENGINE image inspect --format "$name: {{.Size}} bytes" "$name"
