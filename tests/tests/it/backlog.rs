//! Consumers with a backlog.
