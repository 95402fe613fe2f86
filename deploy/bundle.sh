#!/bin/sh
# Copies a nomad binary and its runtime dependencies into a new folder, in the image's layout.
#
#   deploy/bundle.sh BINARY FOLDER
set -eu
[ $# -eq 2 ] || { sed -n '2,4p' "$0" >&2; exit 2; }
binary=$1 to=$2

mkdir "$to"
mkdir "$to/data" "$to/etc" "$to/lib" "$to/lib64" "$to/usr" "$to/usr/bin"
strip -o "$to/usr/bin/nomad" "$binary"
# ldd prints "name => path" for a library and a bare path for the loader; this matches both.
ldd "$binary" | grep -o '/[^ ]*' | while read -r library; do
    install -D -m 755 "$library" "$to$library"
done
# For HTTPS webhooks.
install -D -m 644 /etc/ssl/certs/ca-certificates.crt "$to/etc/ssl/certs/ca-certificates.crt"
# Without this file the C library queries DNS first and ignores /etc/hosts.
echo 'hosts: files dns' > "$to/etc/nsswitch.conf"
