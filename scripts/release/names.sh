# Sets `root`, `version` and `image` for the scripts of this folder, which source it.
#
#   CHRONIK_IMAGE   the released image without a tag, as REGISTRY/OWNER/NAME. That of chronik-iceberg has
#                   -iceberg added
# shellcheck shell=bash

fail() {
    printf '%s\n' "$*" >&2
    exit 64
}

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
version=$(sed -n '/^\[workspace\.package\]/,/^\[/s/^version = "\(.*\)"$/\1/p' "$root/Cargo.toml")
[ -n "$version" ] || fail "Cargo.toml has no version in [workspace.package]"

# A repository's name may have capitals, but an image's may not.
image=$(tr '[:upper:]' '[:lower:]' <<<"${CHRONIK_IMAGE:-}")
[[ $image =~ ^[a-z0-9][a-z0-9.-]*(:[0-9]+)?(/[a-z0-9]+(([._]|__|-+)[a-z0-9]+)*)+$ ]] ||
    fail "CHRONIK_IMAGE must name an image without a tag, as REGISTRY/OWNER/NAME, but is \"${CHRONIK_IMAGE:-}\""
