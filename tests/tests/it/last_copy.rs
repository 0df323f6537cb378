//! The last copy.
