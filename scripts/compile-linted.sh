#!/usr/bin/env bash
# How `make run` and the test scripts compile Chronik's own crates, as cargo's RUSTC_WORKSPACE_WRAPPER.
#
# Clippy checks each crate once, while it is compiled. A crate of the product is compiled again for its unit tests, so
# it is checked then, and `make run` does not wait for that. Test programs stay unoptimised even if their library is
# optimised. So the tests share each library with the product.
#
# Without -Clto=off, rustc would optimise across the codegen units of each optimised crate, which takes longer.
set -- "$@" -Clto=off
if [[ " $* " == *" --test "* ]]; then
    # The simulation then runs in half the time, which saves more than its build costs.
    [ "${CARGO_CRATE_NAME:-}" != simulation ] || exec clippy-driver "$@" -Copt-level=1
    exec clippy-driver "$@" -Copt-level=0
fi
is_product=
[[ " $* " != *" --crate-type lib "* && ${CARGO_BIN_NAME:-} != chronik ]] || is_product=yes
if [ -n "$is_product" ] && ! grep -qsx 'test = false' "${CARGO_MANIFEST_DIR:-}/Cargo.toml"; then
    exec "$@"
fi
exec clippy-driver "$@"
