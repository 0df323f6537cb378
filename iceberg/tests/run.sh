#!/usr/bin/env bash
# Runs the end-to-end tests of chronik-iceberg, after installing their tools. It builds nothing.
#
#   iceberg/tests/run.sh [ARGUMENT...]          the quick tests; the arguments go to pytest, in this folder
#   iceberg/tests/run.sh --long [ARGUMENT...]   the long ones instead, with Spark, Jaeger and Apicurio
#   iceberg/tests/run.sh [--long] --install     only installs the tools
#
# CHRONIK_BIN_DIR: the folder of the program `chronik`; default: target/debug.
# CHRONIK_ICEBERG_BIN: the program `chronik-iceberg`; default: target/debug/chronik-iceberg.
set -euo pipefail

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
target=${CARGO_TARGET_DIR:-$root/target}
CHRONIK_TEST_CACHE=$(realpath -m "${CHRONIK_TEST_CACHE:-$HOME/.cache/chronik-tests}")
CHRONIK_BIN_DIR=$(realpath -m "${CHRONIK_BIN_DIR:-$target/debug}")
CHRONIK_ICEBERG_BIN=$(realpath -m "${CHRONIK_ICEBERG_BIN:-$target/debug/chronik-iceberg}")
export CHRONIK_TEST_CACHE CHRONIK_BIN_DIR CHRONIK_ICEBERG_BIN

parts=(iceberg)
only_installs=
for argument in "$@"; do
    case $argument in
    --long) parts+=(spark jaeger schemas) ;;
    --install) only_installs=1 ;;
    esac
done
for part in "${parts[@]}"; do
    "$root/scripts/install-test-tools.sh" "$part"
done
[ -z "$only_installs" ] || exit 0

cd "$root/iceberg/tests"
exec "$CHRONIK_TEST_CACHE/iceberg-python/bin/python" -m pytest "$@"
