#!/usr/bin/env bash
# `make test-release`: follows the manual with only the files of a release. It needs root.
#
#   tests/release/run.sh FOLDER [-k PART-OF-A-NAME]
#
# If FOLDER has only what `make packages` builds, the chart and the compose files are made for an example of a registry.
#
# The tests run in namespaces of their own, where the checkout is hidden and the network has no route out. There, the
# host in the image's name leads to a local registry. So the files are tested as they are, and nothing is
# published. All processes end with this script.
set -euo pipefail

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
cache=${CHRONIK_TEST_CACHE:-$HOME/.cache/chronik-tests}
# shellcheck source=tests/container/engine.sh
. "$root/tests/container/engine.sh"

# start_registry HOST
start_registry() {
    # An address for examples. With one of 127.0.0.0/8, `docker manifest` would use no TLS.
    local address=192.0.2.1
    ip link set lo up
    ip address add "$address/32" dev lo
    openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=registry -addext "subjectAltName=DNS:$1" \
        -keyout registry.key -out registry.crt 2>openssl.log
    export SSL_CERT_FILE=$WORK/registry.crt
    printf '127.0.0.1 localhost\n%s %s\n' "$address" "$1" >hosts
    mount --bind hosts /etc/hosts
    cat >registry.yml <<CONFIG
version: 0.1
storage: { filesystem: { rootdirectory: registry } }
http: { addr: "$address:443", tls: { certificate: registry.crt, key: registry.key } }
CONFIG
    "$cache/image-registry/usr/bin/docker-registry" serve registry.yml >registry.log 2>&1 &
    curl --fail --silent --retry 30 --retry-delay 1 --retry-connrefused --cacert registry.crt \
        --output /dev/null "https://$1/v2/" || { tail registry.log >&2 && exit 1; }
}

# As the first process of the new namespaces.
run_inside() {
    local status=0
    cd "$WORK"
    unset CHRONIK_IMAGE CHRONIK_TAG {http,https,all}_proxy {HTTP,HTTPS,ALL}_PROXY
    mount --types tmpfs tmpfs "$root"
    start_registry "${RELEASED_IMAGE%%/*}"
    start_engine
    CHRONIK_TEST_CACHE=$cache python3 -B source/tests/release/follow_manual.py --verbose "$@" || status=$?
    kill $!
    wait $! || true
    exit "$status"
}

[ "$$" != 1 ] || [ "${1:-}" != --inside ] || run_inside "${@:2}"
[ "$(id -u)" = 0 ] || { echo "$0 needs root for the Docker engine" >&2 && exit 64; }
files=$(realpath -e "${1:?usage: run.sh FOLDER}")
# The services of the compose files refuse volumes on a tmpfs, which /tmp often is.
WORK=$(mktemp -d -p /var/tmp chronik-test-release-XXXXXX)
trap 'rm -rf "$WORK"' EXIT
mkdir -p "$WORK"/{files,source,client/cli-plugins}
cp "$files"/chronik* "$WORK/files/"
if [ -f "$files/NOTES.md" ]; then
    cp "$files/NOTES.md" "$WORK/files/"
else
    CHRONIK_IMAGE=registry.example.test/Owner/Chronik "$root/scripts/release/common-files.sh" "$WORK/files"
fi
(cd "$root" && cp -r --parents Cargo.toml docs/{install,kubernetes}.md {scripts,tests}/release "$WORK/source")
ln -s "$cache/compose/bin/docker-compose" "$WORK/client/cli-plugins/"
# shellcheck disable=SC2016 # The backticks are Markdown's.
RELEASED_IMAGE=$(sed -n 's/^The image is `\([^`]*\)`.*/\1/p' "$WORK/files/NOTES.md")
export WORK RELEASED_IMAGE
timeout -k 30 1800 unshare --net --mount --pid --fork --kill-child --mount-proc "${BASH_SOURCE[0]}" --inside "${@:2}"
