#!/usr/bin/env bash
# `make test-portable`: runs on Linux the portable form of crates/os, which macOS uses. The builds are those of
# `make test`; a variable selects the form.
#
# The last line of output is `N passed, N failed`.
set -uo pipefail

# shellcheck source=scripts/stages.sh
. "$(dirname "${BASH_SOURCE[0]}")/stages.sh"

python=${CHRONIK_TEST_CACHE:-$HOME/.cache/chronik-tests}/python/bin/python

# The test programs of crates/os and crates/storage, and that of `chronik dev`. With `cargo test -p`, dependencies would
# get other features and be built again.
tests_of_packages() {
    local built folder program status=0
    built=$(linted 3600 test --no-run --tests --message-format=json-render-diagnostics | python3 -c '
import json, pathlib, sys
for one in map(json.loads, sys.stdin):
    if one.get("executable") and one["profile"]["test"]:
        folder = pathlib.Path(one["manifest_path"]).parent
        if folder.name in ("os", "storage") or (folder.name, one["target"]["name"]) == ("chronik", "dev"):
            print(folder, one["executable"], sep="\t")
') || return
    while IFS=$'\t' read -r folder program; do
        (cd "$folder" && timeout -k 30 1200 "$program" --test-threads=3) </dev/null || status=1
    done <<<"$built"
    return "$status"
}

export CHRONIK_TEST_PORTABLE=1
stage "Python clients" check scripts/install-test-tools.sh python
stage "build" check linted 3600 build --bin chronik --test it
stage "tests of the system's calls, the storage and the launcher" cargo_tests tests_of_packages
stage "main job" check "$python" tests/platforms/main_job.py "$CHRONIK_BIN_DIR/chronik"
summary
