//! Types that all parts of Chronik share. No I/O, no async: only values and their invariants.

pub mod id;
pub mod id_map;
pub mod incarnation;

pub mod epoch;
pub mod leadership;
pub mod offset;

pub mod record_batch;
pub mod varint;

pub mod backoff;
pub mod clock;

pub mod broker_config;
pub mod client_metrics;
pub mod cluster_image;
pub mod cluster_level;
pub mod connection_limits;
pub mod dead_letter;
pub mod deleted_groups;
pub mod facts;
pub mod forgotten;
pub mod group_config;
pub mod group_index;
mod image_difference;
pub mod legacy;
pub mod lineage;
pub mod listener;
pub mod members;
pub mod mirror;
pub mod re2;
pub mod recovery;
pub mod resource_configs;
pub mod schema_subject;
pub mod shared_map;
pub mod stored;
pub mod topic_config;
pub mod topic_name;
