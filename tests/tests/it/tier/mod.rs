//! The S3 tier with a real S3 server, which the cluster reaches through a relay that injects faults.
//! `make test-buckets` runs them against MinIO, and all but `servers` against emulators of Google Cloud Storage and
//! Azure Blob Storage. The slowest tests are in `long/bucket`.

mod faults;
mod holds;
mod keeping;
mod losses;
mod metrics;
mod reading;
mod recovery;
mod resets;
mod restores;
mod retention;
mod servers;
mod turning_off;
mod wrong_bucket;

use chronik_tests::cluster::BROKERS;
use chronik_tests::numbered::{read, write};
use chronik_tests::operator::Operator;
use chronik_tests::s3::{self, Platform, bucket_setting};
use chronik_tests::tiered::{AT_ONCE, DEADLINE, TieredCluster, options};
use chronik_tests::wait::{holds, wait_for};
use serde_json::{Value, json};

const MIB: u64 = 1 << 20;
