#!/bin/sh
# Tests deploy/ with podman containers on this machine.
#
#   tests/deploy/run.sh [--binary FILE] [manifests|image|compose|scale|secure ..]
#
# Without --binary the image is built from the sources, as a user does; target/debug/nomad will do for a try. As root. Needs
# Debian's packages `podman runc iptables netavark aardvark-dns binutils`, kubectl or kustomize, helm, Docker's Compose,
# and python3 with venv; what it takes from PyPI goes to target/deploy. NOMAD_STARTS (3): how often the compose file is started.
set -eu
root=$(cd "$(dirname "$0")/../.." && pwd)
cd "$root"
case ${1-} in
--binary) [ $# -ge 2 ] || { sed -n '2,8p' "$0" | cut -c3- >&2; exit 2; }; set_binary=$2; shift 2 ;;
*) set_binary= ;;
esac
[ $# -gt 0 ] || set -- manifests image compose scale secure

work=$root/target/deploy
mkdir -p "$work"
[ -x "$work/venv/bin/python" ] || python3 -m venv "$work/venv"
"$work/venv/bin/pip" install --quiet --disable-pip-version-check --requirement tests/deploy/requirements.txt
PATH=$work/venv/bin:$PATH

# Plain files and runc also work when this script itself runs in a container.
cat > "$work/containers.conf" <<'CONF'
[containers]
default_ulimits = ["nofile=4096:4096", "nproc=4096:4096"]
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
runtime = "runc"
[network]
network_backend = "netavark"
CONF
export CONTAINERS_CONF="$work/containers.conf" STORAGE_DRIVER=vfs ENGINE=podman

case " $* " in
*" image "* | *" compose "* | *" scale "* | *" secure "*)
    echo "== the image"
    if [ -n "$set_binary" ]; then set -- "$@" -- --binary "$set_binary" nomad; else set -- "$@" -- nomad; fi
    tests=
    while [ "$1" != -- ]; do tests="$tests $1"; shift; done
    shift
    deploy/build-image.sh "$@" > "$work/build.log" 2>&1 || { tail -20 "$work/build.log"; exit 1; }
    tail -1 "$work/build.log"
    set -- $tests
    ;;
esac
for test; do
    echo "== $test"
    python tests/deploy/"$test".py
done
echo "== all of it works"
