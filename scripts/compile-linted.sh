#!/usr/bin/env bash
# How the test scripts compile Chronik's own crates, as cargo's RUSTC_WORKSPACE_WRAPPER. Clippy checks them in the same
# run, and test programs stay unoptimised even if their library is optimised. So the tests share each library with the
# product.
[[ " $* " != *" --test "* ]] || set -- "$@" -Copt-level=0
exec clippy-driver "$@"
