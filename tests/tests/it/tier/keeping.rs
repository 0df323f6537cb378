//! What the bucket keeps.
