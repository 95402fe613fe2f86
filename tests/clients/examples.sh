#!/bin/sh
# Runs the examples of docs/use/rest.md verbatim in one shell, and
# checks each response against its trailing comment.
# Usage: tests/clients/examples.sh REST_HOST:PORT      (the group must not have the objects of the examples yet)
# Needs curl.
set -eu
if [ $# -ne 1 ]; then
    sed -n '2,4s/^# //p' "$0" >&2
    exit 2
fi
root=$(cd "$(dirname "$0")/../.." && pwd)

# look REMARK: compares the last output with REMARK, which is a status, a JSON document in which ..
# matches anything, or prose, which matches any success.
look() {
    count=$((count + 1))
    status=$(printf '%s\n' "$printed" | sed -n '1s/^HTTP[^ ]* \([0-9]*\).*/\1/p')
    case $1 in
        [1-5][0-9][0-9]*) [ "$status" = "$(printf '%.3s' "$1")" ] ;;
        '{'*)
            pattern=$(printf '%s\n' "$1" | sed 's/[][\.*^$]/\\&/g; s/\\\.\\\./.*/g')
            printf '%s\n' "$printed" | grep -qx "$pattern"
            ;;
        *) [ "${status%??}" = 2 ] ;;
    esac || { printf 'wanted: %s\nanswered: %s\n' "$1" "$printed" >&2; exit 1; }
}

curl() {
    command curl --silent --show-error "$@"
}

# A line with a remark becomes two: one captures the output, one checks it.
examples=$(sed -n '/^```sh$/,/^```$/p' "$root/docs/use/rest.md" | sed "/^\`\`\`/d; s/localhost:8080/$1/g" | awk '
    /^curl .* # / {
        at = match($0, / +# /)
        print "printed=$(" substr($0, 1, at - 1) ")"
        print "look '\''" substr($0, at + RLENGTH) "'\''"
        next
    }
    { print }')
count=0
eval "$examples" >/dev/null
[ "$count" -gt 10 ] || { echo "only $count examples have a remark to look at" >&2; exit 1; }
echo "ok: $count REST examples of the manual"
