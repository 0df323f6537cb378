//! Tests with a server that lists its keys in no order.

use super::writer_test::{add, own};
use super::*;
use crate::BucketConfig;
use crate::bucket::memory::{MemoryBucket, RequestFate};
use crate::inventory::check_partition;

fn unordered_bucket() -> (MemoryBucket, Bucket) {
    let server = MemoryBucket::default();
    server.list_in_no_order();
    let fate = |_, _: &str| RequestFate::default();
    let bucket = server.connect(&BucketConfig::default(), Default::default(), fate);
    (server, bucket)
}

#[tokio::test]
async fn whole_listings_are_sorted() {
    let (server, bucket) = unordered_bucket();
    let names = Vec::from_iter((0..70).map(|number| format!("{number:02}")));
    for name in &names {
        server.put(&format!("backups/{name}/x"), "bytes".into());
    }
    let keys = |listed: Vec<crate::object::ListedObject>| {
        Vec::from_iter(listed.into_iter().map(|one| one.key))
    };
    let sorted = server.keys("backups/");
    assert_eq!(keys(bucket.list("backups/", None).await.unwrap()), sorted);
    let matching = bucket.list_matching("backups/", &|_| true).await.unwrap();
    assert_eq!(keys(matching), sorted);
    let first = bucket.list("backups/", Some("backups/10")).await.unwrap();
    assert_eq!(keys(first)[..10], sorted[..10]);
    assert_eq!(bucket.list_folders("backups/").await.unwrap(), names);
}

#[tokio::test]
async fn retention_finds_every_old_object() {
    let ((_, bucket), location) = (unordered_bucket(), PartitionLocation::default());
    let opened = PartitionWriter::open(bucket.clone(), location, own(1, 0)).await;
    let mut writer = opened.unwrap();
    add(&mut writer, 60).await;
    writer.write_manifest().await.unwrap();
    writer.raise_start_offset(200).await.unwrap();
    let checked = check_partition(&bucket, location).await.unwrap();
    assert_eq!((checked.problems, checked.orphans), (vec![], vec![]));
}
