//! Cargo chooses features by the selected packages, so `cargo test -p CRATE` builds dependencies again with fewer.
//! `make test-crate` also selects this package, whose dev-dependencies ask for all features of the workspace.
//!
//! Invariant: it has no code and no test, so selecting it builds nothing. tests/tests/it/features.rs checks its list.
