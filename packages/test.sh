#!/usr/bin/env bash
# Installs the packages for pip and npm from FOLDER into a new virtual environment and a new npm project, and runs
# their tests there: the examples of docs/testing.md, and those in packages/tests.
#
#   packages/test.sh FOLDER [examples]
#
# It uses the python3 and the node of PATH. With `examples`, it runs only those of the manual.
set -euo pipefail

[ $# = 1 ] || [ "${2:-}" = examples ] || { echo "usage: $0 FOLDER [examples]" >&2 && exit 64; }
files=$(cd "$1" && pwd)
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cp -R "$root/packages/tests/." "$work/"
cd "$work"
[ $# = 1 ] || rm test_cluster.py cluster.test.mjs

# example LANGUAGE: the first block of the manual's page in that language.
example() {
    awk -v fence="\`\`\`$1" '$0 == fence { inside = 1; next } inside && /^```/ { exit } inside' "$root/docs/testing.md"
}
example toml >cluster.toml
example python >test_manual.py
example js >manual.test.mjs

python3 --version
python3 -m venv venv
venv/bin/pip install --quiet --disable-pip-version-check --requirement requirements.txt "$files"/chronik-*.whl
venv/bin/chronik version
venv/bin/pytest --quiet --capture=no --timeout=180

node --version
platform=$(node -p 'process.platform + "-" + process.arch')
npm ci --silent
npm install --silent "$files"/chronik-*-"$platform".tgz
node_modules/.bin/chronik version
node_modules/.bin/tsc --strict --noEmit --module nodenext --target es2025 types.test.mts
node --test --test-concurrency=1 --test-timeout=180000 --test-reporter=spec ./*.test.mjs
