#!/usr/bin/env bash
# `make test-crate`: runs the tests of one crate, and reuses what `make test` has built for the crates below it.
#
# Usage: test-crate.sh PACKAGE [ARGUMENT...]. The arguments go to `cargo test`, such as a part of a test's name.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."
[ -n "${1:-}" ] || {
    echo "Name a package: make test-crate CRATE=chronik-storage" >&2
    exit 64
}

scripts/compiled-crates.sh restore
log=$(mktemp)
trap 'rm -f "$log"' EXIT
# The wrapper is that of `linted` in stages.sh. The second package only turns on the features of the whole workspace.
RUSTC_WORKSPACE_WRAPPER=$PWD/scripts/compile-linted.sh \
    cargo test --locked --tests -p "$1" -p chronik-workspace-features "${@:2}" | tee "$log"
grep -qE '^test result: ok\. [1-9]' "$log" || {
    echo "No test ran." >&2
    exit 1
}
