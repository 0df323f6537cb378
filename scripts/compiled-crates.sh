#!/usr/bin/env bash
# Keeps the compiled crates of other projects in the tests' cache, so that a further clone does not compile them again.
# Cargo checks what it finds there like its own output. A failure only costs time, so it is a warning.
#
#   scripts/compiled-crates.sh restore    fills a target folder that has no build yet
#   scripts/compiled-crates.sh save       after a build of the whole workspace; replaces those of another lock file
set -Eeuo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

action=${1:-}
built=${CARGO_TARGET_DIR:-target}/debug/build
cache=${CHRONIK_TEST_CACHE:-${HOME:-}/.cache/chronik-tests}/compiled-crates
# `make run` gets no further on a machine that has never run the tests. So it needs no flock, which macOS lacks.
[ "$action" != restore ] || { [ ! -e "$built" ] && [ -d "$cache" ]; } || exit 0

trap 'echo "warning: cannot $action the compiled crates in $cache" >&2; exit 0' ERR
key=$(cat Cargo.lock Cargo.toml crates/workspace-features/Cargo.toml rust-toolchain.toml | sha256sum)
saved=$cache/${key:0:16}
mkdir -p "$cache"
exec 9>"$cache.lock"
flock 9

# copy FROM TO: an interrupted copy never gets the name.
copy() {
    rm -rf "$2.new"
    mkdir -p "$2.new"
    find "$1" -mindepth 1 -maxdepth 1 ! -name 'chronik*' -exec cp --archive --target-directory "$2.new" {} +
    mv --no-target-directory "$2.new" "$2"
}

case $action in
restore) [ ! -d "$saved" ] || copy "$saved" "$built" ;;
save) [ -d "$saved" ] || { rm -rf "${cache:?}"/*; copy "$built" "$saved"; } ;;
*) echo "usage: $0 restore|save" >&2 && exit 64 ;;
esac
