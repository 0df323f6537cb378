//! Tests whole controllers in this process: gRPC and REST from outside, real disks and sockets.
#![allow(clippy::unwrap_used)]

mod backup;
mod catch_up;
mod cluster;
mod common;
mod damage;
mod disk;
mod floor;
mod growth;
mod histories;
mod lagging;
mod large;
mod limits;
mod members;
mod metrics;
mod previews;
mod races;
mod reach;
mod rest;
mod rest_rules;
mod rest_security;
mod security;
mod sessions;
