#!/bin/sh
# Builds the packages, all of them unless some are named.
#
#   deploy/package.sh [--binary FILE] [--out DIR] [tarball|deb|wheel|npm ..]
#
# DIR defaults to target/dist. --binary packages an existing binary, which must run on this machine, instead of a release build.
# The tarball needs binutils, the deb also dpkg-dev, the wheel Python 3 with pip, and the npm package Node.js.
# The deb's maintainer is MAINTAINER, or else the author of the last commit.
set -eu
umask 022
root=$(cd "$(dirname "$0")/.." && pwd)
# HashiCorp's package `nomad` has the shorter name, and the files that are named after it.
name=nomad-store

usage() { sed -n '2,8p' "$0" | cut -c3- >&2; exit 2; }

binary=
out=$root/target/dist
while :; do
    case ${1-} in
    --binary) [ $# -ge 2 ] || usage; binary=$2; shift 2 ;;
    --out) [ $# -ge 2 ] || usage; out=$2; shift 2 ;;
    *) break ;;
    esac
done
[ $# -gt 0 ] || set -- tarball deb wheel npm
for package; do
    case $package in tarball | deb | wheel | npm) ;; *) echo "there is no package $package" >&2; usage ;; esac
done

version=$(sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"/\1/p' "$root/Cargo.toml")
if [ -n "$binary" ] && [ "$("$binary" --version 2>/dev/null)" != "nomad $version" ]; then
    echo "--binary $binary does not run as nomad $version; build it from these sources" >&2
    exit 2
fi
export SOURCE_DATE_EPOCH="${SOURCE_DATE_EPOCH:-$(git -C "$root" log -1 --format=%ct 2>/dev/null || date +%s)}"
mkdir -p "$out"
out=$(cd "$out" && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# Copies a file of deploy/systemd without its header, with the package's names and the prefix $3.
convert_unit() {
    mkdir -p "$(dirname "$2")"
    sed -e '/^\[/,$!d' -e "s|/usr/local/bin/nomad|$3/bin/$name|" -e "s|/etc/nomad/|/etc/$name/|" -e "s|/backups/nomad/|/backups/$name/|" \
        -e "s|^After=nomad.service$|After=$name.service|" -e "s|Directory=nomad$|Directory=$name|" -e "s|%t/nomad$|%t/$name|" "$root/deploy/systemd/$1" > "$2"
}

# Fills the directory $1 with what will be installed under the prefix $2.
stage() {
    if [ -z "$binary" ]; then
        # With --package, the features that only tests need stay off.
        (cd "$root" && cargo build --locked --release --package nomad --target-dir target)
        binary=$root/target/release/nomad
    fi
    program=$1/bin/$name share=$1/share
    mkdir -p "$1/bin" "$share/bash-completion/completions" "$share/zsh/vendor-completions" "$share/fish/vendor_completions.d"
    strip --remove-section=.comment -o "$program" "$binary"
    chmod 755 "$program"
    "$program" manual "$share/man/man1"
    gzip -9n "$share"/man/man1/*
    "$program" completions bash > "$share/bash-completion/completions/$name"
    "$program" completions zsh > "$share/zsh/vendor-completions/_$name"
    "$program" completions fish > "$share/fish/vendor_completions.d/$name.fish"
    convert_unit nomad.service "$1/lib/systemd/system/$name.service" "$2"
    convert_unit nomad-backup.service "$1/lib/systemd/system/$name-backup.service" "$2"
    convert_unit nomad-backup.timer "$1/lib/systemd/system/$name-backup.timer" "$2"
    convert_unit secure.conf "$share/$name/secure.conf" "$2"
    install -m 644 "$root/deploy/nginx.conf" "$share/$name/"
    install -D -m 644 "$root/README.md" "$share/doc/$name/README.md"
}

build_tarball() {
    top=$name-$version-$(uname -m)-linux
    stage "$work/$top" /usr/local
    mv "$work/$top/share/zsh/vendor-completions" "$work/$top/share/zsh/site-functions"
    install -m 644 "$root/deploy/debian/config.yaml" "$work/$top/share/$name/"
    install -m 644 "$root/LICENSE" "$root/CHANGELOG.md" "$work/$top/share/doc/$name/"
    tar -C "$work" --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" -czf "$out/$top.tar.gz" "$top"
}

build_deb() {
    tree=$work/debian/$name
    maintainer=${MAINTAINER:-$(git -C "$root" log -1 --format='%an <%ae>')}
    stage "$tree/usr" /usr
    install -D -m 644 "$root/deploy/debian/config.yaml" "$tree/etc/$name/config.yaml"
    install -m 644 "$root/deploy/debian/copyright" "$tree/usr/share/doc/$name/"
    install -D -m 644 "$root/deploy/debian/lintian-overrides" "$tree/usr/share/lintian/overrides/$name"
    gzip -9n < "$root/CHANGELOG.md" > "$tree/usr/share/doc/$name/CHANGELOG.md.gz"
    mkdir "$tree/DEBIAN"
    install -m 755 "$root/deploy/debian/postinst" "$root/deploy/debian/prerm" "$root/deploy/debian/postrm" "$tree/DEBIAN/"
    echo "/etc/$name/config.yaml" > "$tree/DEBIAN/conffiles"

    # dpkg's tools read these two from ./debian.
    { echo "Maintainer: $maintainer"; cat "$root/deploy/debian/control"; } > "$work/debian/control"
    printf '%s (%s) unstable; urgency=medium\n\n  * See CHANGELOG.md.gz for the changes.\n\n -- %s  %s\n' \
        "$name" "$version" "$maintainer" "$(date -uR -d "@$SOURCE_DATE_EPOCH")" > "$work/debian/changelog"
    gzip -9n < "$work/debian/changelog" > "$tree/usr/share/doc/$name/changelog.gz"
    (cd "$tree" && find usr -type f | LC_ALL=C sort | xargs md5sum > DEBIAN/md5sums)
    (cd "$work" && dpkg-shlibdeps "$tree/usr/bin/$name" && dpkg-gencontrol -P"$tree")
    dpkg-deb --root-owner-group --build "$tree" "$out" > /dev/null
}

# Copies a client's sources, so that its build changes nothing in the checkout.
copy_client() {
    tar -C "$root" --exclude=node_modules --exclude=dist --exclude=__pycache__ -cf - LICENSE "clients/$1" | tar -C "$work" -xf -
}

build_wheel() {
    copy_client python
    python3 -m pip wheel --quiet --disable-pip-version-check --no-deps --wheel-dir "$out" "$work/clients/python"
}

build_npm() {
    copy_client typescript
    (cd "$work/clients/typescript" && npm ci --ignore-scripts --no-audit --no-fund --loglevel error && npm pack --loglevel error --pack-destination "$out")
}

for package; do
    echo "building the $package in $out" >&2
    "build_$package"
done
