# The tests of chronik-iceberg beyond its unit tests. Sourced in place of stages.sh by the scripts that have them.
# shellcheck shell=bash

# shellcheck source=scripts/stages.sh
. "$(dirname "${BASH_SOURCE[0]}")/stages.sh"

iceberg_program=$target/debug/chronik-iceberg

check_iceberg_samples() {
    local file
    for file in deploy/config/iceberg.toml deploy/iceberg/iceberg.toml; do
        "$iceberg_program" --config "$file" --check-config || return
    done
}

# A new dependency without a licence text would otherwise fail only in a release.
check_iceberg_notices() { python3 -X utf8 scripts/notices.py chronik-iceberg >/dev/null; }

# iceberg_end_to_end ARGUMENT...: the variable is not exported, since the program takes its prefix for a setting's.
iceberg_end_to_end() { CHRONIK_ICEBERG_BIN=$iceberg_program iceberg/tests/run.sh "$@"; }
