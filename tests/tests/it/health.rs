//! What `cluster health` reports.
