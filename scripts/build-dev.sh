#!/usr/bin/env bash
# Builds the program of `make run` exactly as `make test` does, so that neither compiles it again after the other.
#
# Usage: build-dev.sh [chronik | chronik-iceberg]
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."
program=${1:-chronik}
scripts/compiled-crates.sh restore
# The wrapper is that of `linted` in stages.sh. The second package has the features of the tests, which cargo turns on
# only if it is asked for tests or examples. These packages have no examples.
RUSTC_WORKSPACE_WRAPPER=$PWD/scripts/compile-linted.sh \
    exec cargo build -p "$program" -p chronik-workspace-features --bin "$program" --examples
