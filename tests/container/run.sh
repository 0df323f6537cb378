#!/usr/bin/env bash
# `make test-container`: runs the tests of this folder with a Docker engine of its own. Engine and clients share a
# network without a route out, so ports never collide and nothing is pulled. All processes end with this script. It
# needs root.
#
#   tests/container/run.sh [-k PART-OF-A-NAME]
#
# CHRONIK_BIN_DIR: the folder with the program; default: that of the release build.
set -euo pipefail

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
cache=${CHRONIK_TEST_CACHE:-$HOME/.cache/chronik-tests}
# shellcheck source=tests/container/engine.sh
. "$root/tests/container/engine.sh"

# As the first process of the new namespaces.
run_inside() {
    local status=0
    start_engine
    # Testcontainers would pull an image that cleans up after it.
    export TESTCONTAINERS_RYUK_DISABLED=true
    export TESTCONTAINERS_CONNECTION_MODE=docker_host TESTCONTAINERS_HOST_OVERRIDE=127.0.0.1
    export CHRONIK_TEST_CACHE=$cache PYTHONPATH=$root/tests/kubernetes
    "$cache/testcontainers/bin/python" -B -m unittest discover --verbose \
        --start-directory "$root/tests/container" "$@" || status=$?
    kill $!
    wait
    exit "$status"
}

[ "$$" != 1 ] || [ "${1:-}" != --inside ] || run_inside "${@:2}"
[ "$(id -u)" = 0 ] || { echo "$0 needs root for the Docker engine" >&2 && exit 64; }
program=$(realpath -e "${CHRONIK_BIN_DIR:-${CARGO_TARGET_DIR:-$root/target}/release}/chronik")
# The services of the compose files refuse volumes on a tmpfs, which /tmp often is.
WORK=$(mktemp -d -p /var/tmp chronik-test-container-XXXXXX)
export WORK
trap 'rm -rf "$WORK"' EXIT
CARGO_TARGET_DIR=$WORK/source/target CHRONIK_PROGRAM=$program CHRONIK_IMAGE_TAG=packaged \
    "$root/scripts/packages.sh" rootfs images
timeout -k 30 1800 unshare --net --mount --pid --fork --kill-child --mount-proc "${BASH_SOURCE[0]}" --inside "$@"
