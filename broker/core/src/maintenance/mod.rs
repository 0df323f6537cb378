//! Maintenance of the partitions' logs: retention and compaction (`log_life`), and copies of segment files from other
//! replicas for logs that are far behind or damaged (`catch_up`).

pub mod catch_up;
pub mod deletion;
pub mod log_life;
pub mod retention;
