//! Damaged blocks and full disks of single brokers.
