#!/usr/bin/env bash
# `make check`: the format, lints and licences that `make test` checks, without its tests.
#
# Clippy runs while the tests are compiled, so `make test` has nothing left to build afterwards.
set -uo pipefail

# shellcheck source=scripts/stages.sh
. "$(dirname "${BASH_SOURCE[0]}")/stages.sh"

check_text
stage "lints of the program and the end-to-end tests" check linted 3600 build --bins --test it --test long
stage "lints of the other tests" check linted 3600 build --tests
stage "licences and sources of dependencies" check scripts/audit.sh licenses bans sources
summary
