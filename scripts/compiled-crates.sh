#!/usr/bin/env bash
# Keeps the compiled crates of other projects in the tests' cache, so that a further clone does not compile them again.
# Cargo checks what it finds there like its own output.
#
#   scripts/compiled-crates.sh restore    fills a target folder that has no build yet
#   scripts/compiled-crates.sh save       after a build of the whole workspace; replaces those of another lock file
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

built=${CARGO_TARGET_DIR:-target}/debug/build
cache=${CHRONIK_TEST_CACHE:-$HOME/.cache/chronik-tests}/compiled-crates
saved=$cache/$(cat Cargo.lock Cargo.toml rust-toolchain.toml | sha256sum | cut -c 1-16)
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

case ${1:-} in
restore) [ -e "$built" ] || [ ! -d "$saved" ] || copy "$saved" "$built" ;;
save) [ -d "$saved" ] || { rm -rf "${cache:?}"/* && copy "$built" "$saved"; } ;;
*) echo "usage: $0 restore|save" >&2 && exit 64 ;;
esac
