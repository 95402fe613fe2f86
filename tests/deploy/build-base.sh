#!/bin/sh
# Builds a builder image from Debian's C compiler and this machine's Rust, for when the official
# image's registry is unreachable. Run as root, with debootstrap and podman. Then:
#
#   deploy/build-image.sh nomad --build-arg BUILD_IMAGE=localhost/rust --network host
set -eu
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
debootstrap --variant=minbase --include=gcc,libc6-dev,make,ca-certificates bookworm "$root" > "$root.log" || { tail "$root.log"; exit 1; }
rm -rf "$root.log" "$root"/var/cache/apt/archives/*.deb "$root"/var/lib/apt/lists/*
rust=$(rustc --print sysroot)
cp -a "$rust/bin" "$rust/lib" "$root/usr/local/"
cp -L /etc/ssl/certs/ca-certificates.crt "$root/etc/ssl/certs/"
tar -C "$root" -c . | podman import --change 'ENV CARGO_HOME=/usr/local/cargo' - localhost/rust
