//! The broker's disks: its data folder, whether the disk works and has room, and the threads that wait for it.

pub mod blocking;
mod earlier_processes;
pub mod file_system;
pub mod folder;
pub mod folder_owner;
pub mod folder_watch;
pub mod peer_processes;
pub mod readers;
pub mod watch;
