//! The slowest tests of the tier: crash loops, rebuilds and recovery. `it/tier` has the others. `make test-buckets`
//! runs them against emulators of Google Cloud Storage and Azure Blob Storage.

mod compacted;
mod crashes;
mod manifests;
mod offsets;
mod recovery;
mod runbooks;
mod uploads;

use chronik_tests::cluster::Options;
use chronik_tests::kcat::Kcat;
use chronik_tests::numbered::{read, write};
use chronik_tests::operator::Operator;
use chronik_tests::s3::Platform;
use chronik_tests::tiered::{AT_ONCE, DEADLINE, TieredCluster, options};
use chronik_tests::wait::{holds, wait_for};
use serde_json::{Value, json};
