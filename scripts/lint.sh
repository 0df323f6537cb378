#!/usr/bin/env bash
# Lints the Python, Go, shell, JavaScript, TypeScript and workflow files that git lists in the current folder, except
# those in scripts/lint-exempt.txt. Type checkers leave tests out. Changes no file.
#
#   scripts/lint.sh [LINTER...]      default: all, after installing them
set -uo pipefail

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
cache=${CHRONIK_TEST_CACHE:-$HOME/.cache/chronik-tests}
exempt=$root/scripts/lint-exempt.txt

# files PATTERN
files() {
    local file
    grep -E "$1" <<<"$listed" | grep -vxFf "$exempt" | while read -r file; do
        [ ! -f "$file" ] || echo "$file"
    done
}

sources() { files "$1" | grep -vE '(^|/)(tests?/|test_)|[._](test|spec)\.'; }

shell_scripts() {
    files '\.(ba)?sh$'
    files '(^|/)[^./]+$' | xargs -rd '\n' awk 'FNR == 1 && /^#!.*[\/ ](ba)?sh( |$)/ { print FILENAME }'
}

# each COMMAND ARGUMENT...: runs the command for every argument, and fails if one run does.
each() {
    local argument status=0
    for argument in "${@:2}"; do
        "$1" "$argument" || status=1
    done
    return "$status"
}

# One folder at a time, since scripts in different folders may have the same name.
check_python_types() {
    sources '\.py$' | awk -v folder="$1" '{ own = $0 } !sub(/\/[^\/]*$/, "", own) { own = "." } own == folder' |
        MYPYPATH=$root/packages/python xargs -rd '\n' \
            mypy --strict --allow-untyped-calls --follow-imports=silent --no-error-summary --cache-dir "$cache/mypy"
}

# go vet reads whole packages, so its findings in exempt files are dropped. With the flag of the clients' build, it
# reuses their compiled dependencies. A cached finding then has the path of the clone in which it was first found.
vet_package() {
    local output old
    output=$(cd "$1" && go vet -trimpath . 2>&1) && return
    old=$(sed -n "s|^$1/\(.*\)|^([^:]*/)?\1:[0-9]|p" "$exempt")
    ! grep -vE -e '^(#|go: downloading)' -e "${old:-^#}" <<<"$output"
}

# Prints the nearest tsconfig.json above a file, or else the file.
typescript_project() {
    local folder=$1
    while [ "$folder" != . ]; do
        folder=$(dirname "$folder")
        [ -f "$folder/tsconfig.json" ] && echo "$folder/tsconfig.json" && return
    done
    echo "$1"
}

check_typescript_types() {
    case $1 in
    *.json) tsc --noEmit --strict --project "$1" ;;
    *) tsc --noEmit --strict --skipLibCheck "$1" ;;
    esac
}

inputs_of() {
    case $1 in
    ruff) files '\.py$' ;;
    mypy) sources '\.py$' | xargs -rd '\n' dirname ;;
    gofmt) files '\.go$' ;;
    vet) files '\.go$' | xargs -rd '\n' dirname ;;
    shellcheck) shell_scripts ;;
    oxlint) files '\.[cm]?[jt]sx?$' | grep -v '^console/dist/' ;;
    console) files '^console/package\.json$' ;;
    tsc) sources '\.[cm]?tsx?$' | while read -r file; do typescript_project "$file"; done ;;
    actionlint) files '^\.github/workflows/.*\.ya?ml$' ;;
    *) echo . ;;
    esac
}

lint() {
    local inputs changes
    mapfile -t inputs < <(inputs_of "$1" | sort -u)
    [ "${#inputs[@]}" -gt 0 ] || return 0
    case $1 in
    ruff)
        ruff check --quiet --no-cache --config "$root/ruff.toml" "${inputs[@]}" &&
            ruff format --diff --quiet --no-cache --config "$root/ruff.toml" "${inputs[@]}"
        ;;
    mypy) each check_python_types "${inputs[@]}" ;;
    gofmt) changes=$(gofmt -l "${inputs[@]}") && ! grep . <<<"$changes" ;;
    vet) each vet_package "${inputs[@]}" ;;
    shellcheck) shellcheck --external-sources "${inputs[@]}" ;;
    oxlint) oxlint --deny-warnings "${inputs[@]}" ;;
    tsc) each check_typescript_types "${inputs[@]}" ;;
    console) npm --prefix console run --silent check ;;
    actionlint) actionlint "${inputs[@]}" ;;
    *) echo "unknown linter: $1" >&2 && exit 64 ;;
    esac || {
        echo "$1 failed" >&2
        return 1
    }
}

if [ $# -eq 0 ]; then
    "$root/scripts/install-test-tools.sh" linters || exit
    set -- ruff mypy gofmt vet shellcheck oxlint tsc console actionlint
fi
PATH=$cache/python-tools/bin:$cache/conda-forge/bin:$cache/node-tools/node_modules/.bin:$PATH
listed=$(git -c core.quotePath=false ls-files --cached --others --exclude-standard) || exit
# All run at once, so that the findings of the quick ones do not wait for the slow ones. Each prints its output whole.
pids=()
for linter in "$@"; do
    (
        output=$(lint "$linter" 2>&1)
        status=$?
        [ -z "$output" ] || printf '%s\n' "$output"
        exit "$status"
    ) &
    pids+=($!)
done
each wait "${pids[@]}"
