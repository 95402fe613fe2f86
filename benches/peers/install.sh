#!/bin/sh
# Downloads the servers that the benchmarks compare nomad with, from the configured
# Debian or Ubuntu mirror, and unpacks them into target/peers (or the first argument). Installs
# nothing, starts no service and needs no root. The bench falls back to PATH, and reports and skips
# a server that it finds in neither.
set -eu
cd "$(dirname "$0")/../.."
dir=${1:-${CARGO_TARGET_DIR:-target}/peers}
servers="etcd-server redis-server nats-server"
# The package behind redis-server, and libraries that a minimal machine may lack.
parts="redis-tools libjemalloc2 liblzf1 libatomic1"

for tool in apt-get dpkg-deb; do
    command -v "$tool" >/dev/null && continue
    echo "$tool is missing: this is no Debian. Put etcd, redis-server, nats-server, initdb and postgres into PATH by hand." >&2
    exit 1
done
# PostGIS finds its files relative to the server, so both are unpacked, with whatever else is not installed.
postgis=$(apt-cache pkgnames postgresql- | grep -E '^postgresql-[0-9]+-postgis-3$' | sort -V | tail -n 1)
postgres=${postgis%-postgis-3}
lacking=$(apt-get install --simulate --no-install-recommends "$postgis" 2>/dev/null | awk '/^Inst/ { print $2 }')
parts="$parts $postgres $postgis $postgis-scripts $lacking"

mkdir -p "$dir/packages"
dir=$(cd "$dir" && pwd)
cd "$dir/packages"
for package in $servers $parts; do
    # Continue with the others if the mirror lacks one package.
    apt-get download "$package" >/dev/null 2>&1 || echo "not to be had: $package" >&2
done
for file in *.deb; do
    [ -e "$file" ] && dpkg-deb -x "$file" "$dir"
done
# The packages' installation scripts would make such links.
postgres=lib/postgresql/${postgres#postgresql-}
ln -sf "../$postgres/bin/initdb" "../$postgres/bin/postgres" "$dir/usr/bin"
ln -sf postgis-3.control "$dir/usr/share/${postgres#lib/}/extension/postgis.control" || true
for library in "$dir"/usr/lib/*-linux-gnu; do
    [ -d "$library" ] && export LD_LIBRARY_PATH="$library"
done
missing=0
for server in usr/bin/etcd usr/bin/redis-server usr/sbin/nats-server usr/bin/postgres; do
    if version=$("$dir/$server" --version 2>/dev/null); then
        echo "$server: $(echo "$version" | head -n 1)"
    else
        echo "$server: missing, or does not start" >&2
        missing=1
    fi
done
exit "$missing"
