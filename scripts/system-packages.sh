#!/usr/bin/env bash
# Checks for the system's programs that `make run` or `make test` needs. Root installs the missing ones. Any other user
# gets the one command that does so, before anything is built. The toolchains of `make test` are only checked.
#
#   scripts/system-packages.sh run|test
set -euo pipefail

missing=()
# need COMMAND DEBIAN-PACKAGE
need() { command -v "$1" >/dev/null || missing+=("$2"); }

command -v cargo >/dev/null || {
    echo "cargo is missing: install rustup, which needs no root" >&2
    exit 1
}
# macOS has a `cc` even without a compiler. Its bash 3.2 must be able to run this script up to here.
if [ "$(uname -s)" = Darwin ]; then
    if [ "${1:-}" != run ]; then
        echo "make test needs Linux; see docs/install.md" >&2
        exit 1
    fi
    xcode-select --print-path >/dev/null 2>&1 && exit
    echo "a C compiler is missing: run xcode-select --install, and then make run again" >&2
    exit 1
fi
need cc build-essential
if [ "${1:?usage: $0 run|test}" = test ]; then
    "$(dirname "${BASH_SOURCE[0]}")/check-toolchains.sh" python3 go javac java mvn node npm
    need curl curl
    need git git
    need kcat kcat
    need openssl openssl
    need pkill procps
    [ -n "${CHRONIK_CHROMIUM:-}" ] || need chromium chromium
    python3 -c 'import ensurepip, venv' 2>/dev/null || missing+=(python3-venv)
    # Any user can unpack Prometheus and HAProxy from their packages, once apt has its lists.
    [ "$(id -u)" = 0 ] || [ -x "${CHRONIK_TEST_CACHE:-$HOME/.cache/chronik-tests}/prometheus/promtool" ] ||
        apt-cache show prometheus >/dev/null 2>&1 || need promtool prometheus
    [ "$(id -u)" = 0 ] || [ -x "${CHRONIK_TEST_CACHE:-$HOME/.cache/chronik-tests}/haproxy/haproxy" ] ||
        apt-cache show haproxy >/dev/null 2>&1 || PATH=$PATH:/usr/sbin need haproxy haproxy
fi
[ "${#missing[@]}" -gt 0 ] || exit 0

install="apt-get install --yes --no-install-recommends ${missing[*]}"
if [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null; then
    echo "installing ${missing[*]}" >&2
    apt-get update -qq || echo "apt-get update failed, continuing with the existing package lists" >&2
    DEBIAN_FRONTEND=noninteractive exec $install -qq >/dev/null
fi
cat >&2 <<END
make $1 needs programs that only root can install. On Debian and Ubuntu, run this, and then make $1 again:

    sudo sh -c 'apt-get update && $install'

END
exit 1
