#!/usr/bin/env bash
# Checks the dependencies against deny.toml. Only `advisories` needs RustSec's database, which changes daily.
#
#   scripts/audit.sh [licenses] [bans] [sources] [advisories]      default: all
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

scripts/install-test-tools.sh linters
exec "${CHRONIK_TEST_CACHE:-$HOME/.cache/chronik-tests}/conda-forge/bin/cargo-deny" --locked --workspace check "$@"
