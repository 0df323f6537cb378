//! Cargo chooses features by the selected packages, so a build of only some packages compiles dependencies again with
//! fewer. This package asks for all features of the workspace. The program depends on it, and `make test-crate` selects
//! it too.
//!
//! Invariant: it has no code and no test. tests/tests/it/features.rs checks its list.
