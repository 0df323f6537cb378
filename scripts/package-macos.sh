#!/usr/bin/env bash
# On a Mac, builds target/packages/chronik-VERSION-MACHINE-macos.tar.gz: the program, completions and licences.
# It works with the bash and the tools that macOS has, and needs Python 3.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

target=${CARGO_TARGET_DIR:-target}
cargo build --profile dist --locked -p chronik
program=$target/dist/chronik
name=chronik-$("$program" --version | cut -d ' ' -f 2)-$(uname -m)-macos
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
root=$work/$name

mkdir -p "$root/bin" "$root/completions" "$target/packages"
cp "$program" "$root/bin/"
for shell in bash zsh fish; do
    "$program" completion "$shell" >"$root/completions/chronik.$shell"
done
cp LICENSE README.md CHANGELOG.md SECURITY.md "$root/"
python3 -X utf8 scripts/notices.py >"$root/THIRD-PARTY-NOTICES"
cp "$(rustc --print sysroot)/share/doc/rust/COPYRIGHT-library.html" "$root/RUST-NOTICES.html"
# Without the variable, tar adds a file with the extended attributes of each.
COPYFILE_DISABLE=1 tar -czf "$target/packages/$name.tar.gz" -C "$work" "$name"
echo "$target/packages/$name.tar.gz"
