//! Backup and restore: what is restored, what is refused, and what watchers see of it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::{Request, StatusCode};
use axum::response::Response;
use chronik_controller_core::backup::{RestoreSummary, restore};
use chronik_types::cluster_image::ClusterImage;
use tower::ServiceExt;

use crate::common::{FakeBroker, Group, Watcher, new_topic, refusing_address, until, within};
use crate::disk::until_readiness_says;
use crate::rest::router;

/// Requests a backup, without reading the body of the response.
async fn ask(router: &Router) -> Response {
    let request = Request::get("/v1/cluster/backup")
        .body(Body::empty())
        .unwrap();
    let response = within("a backup", router.clone().oneshot(request)).await;
    response.unwrap()
}

async fn until_served(router: &Router, what: &str) {
    let served = async || (ask(router).await.status() == StatusCode::OK).then_some(());
    until(what, served).await;
}

/// Asks a controller for a backup and saves it.
pub async fn back_up(group: &Group, index: usize, name: &str) -> PathBuf {
    let response = ask(&router(group.controller(index))).await;
    assert_eq!(response.status(), StatusCode::OK);
    let header = |name: &str| response.headers()[name].to_str().unwrap().to_owned();
    let (revision, length) = (header("chronik-revision"), header("content-length"));
    assert_eq!(
        revision,
        group.controller(index).image().revision.to_string()
    );
    let bytes = to_bytes(response.into_body(), 100_000_000).await.unwrap();
    assert_eq!(length, bytes.len().to_string());
    let folder = group.config(index).data_dir;
    for entry in std::fs::read_dir(&folder).unwrap() {
        let left = entry.unwrap().file_name();
        assert!(!left.to_string_lossy().contains("backup"), "{left:?}");
    }
    let path = folder.parent().unwrap().join(name);
    std::fs::write(&path, bytes).unwrap();
    path
}

async fn create_topic(group: &Group, index: usize, name: &str) {
    group.create_leaderless(index, new_topic(name, 3, 1)).await;
}

async fn lose_all(group: &mut Group) {
    for index in 0..3 {
        group.kill(index).await;
        group.lose_disk(index);
    }
}

pub async fn restore_at(
    group: &Group,
    index: usize,
    from: &Path,
) -> Result<RestoreSummary, String> {
    let restored = within("a restore", restore(&group.config(index), from, true)).await;
    restored.map_err(|error| format!("{error:#}"))
}

#[tokio::test]
async fn a_restore_recovers_everything_and_watchers_continue() {
    let mut group = Group::start(3).await;
    let leader = group.leader().await;
    FakeBroker::register(&group, leader, 1).await;
    create_topic(&group, leader, "kept").await;
    let follower = group.follower_of(leader);
    let revision = group.controller(leader).image().revision;
    let known = |image: &Arc<ClusterImage>| image.revision >= revision;
    let at_backup = group.image(follower, "all", known).await;
    let backup = back_up(&group, follower, "a.backup").await;
    create_topic(&group, leader, "newer").await;
    let last_id = group.allocate_producer_ids(leader, 10).await + 9;
    let mut watcher = Watcher::open(group.channel(follower), ClusterImage::default()).await;
    let has_newer = |image: &ClusterImage| image.topic_by_name("newer").is_some();
    watcher.until("the newer topic", has_newer).await;
    lose_all(&mut group).await;
    for index in 0..3 {
        let restored = restore_at(&group, index, &backup).await.unwrap();
        assert_eq!((restored.revision, restored.topic_count), (revision, 1));
    }
    group.restart_all().await;
    let leader = group.leader().await;

    // A watcher that followed the cluster before continues with the image that it gets now.
    let before = watcher.image.clone();
    let mut watcher = Watcher::open(group.channel(leader), before.clone()).await;
    watcher
        .until("an image after the restore", |image| {
            !image.restores.is_empty()
        })
        .await;
    let image = &watcher.image;
    assert_eq!(image.cluster_id, before.cluster_id);
    assert!(image.revision > before.revision);
    assert_eq!(image.restores[0].backup_revision, revision);
    assert!(image.is_revision_forgotten(before.revision));
    let (kept, was) = (image.topic_by_name("kept"), at_backup.topic_by_name("kept"));
    assert_eq!(kept.unwrap().topic_id, was.unwrap().topic_id);
    assert!(image.topic_by_name("newer").is_none());
    assert_eq!(image.controllers.len(), 3);
    let first_id = group.allocate_producer_ids(leader, 10).await;
    assert!(first_id > last_id, "{first_id} {last_id}");
    FakeBroker::register(&group, leader, 1).await;
    create_topic(&group, leader, "after").await;

    // A disk that is lost now gets the whole restored state from the others, not only the changes since.
    let lost = group.follower_of(leader);
    group.kill(lost).await;
    group.lose_disk(lost);
    group.restart(lost).await;
    group.until_settled(lost).await;
    let revision = group.controller(leader).image().revision;
    let image = group
        .image(lost, "all", |image| image.revision >= revision)
        .await;
    assert_eq!(image, group.controller(leader).image());
    assert!(image.topic_by_name("kept").is_some() && image.topic_by_name("after").is_some());
    // Restore the same backup again: the changes between the two restores are forgotten as well.
    let second = image.revision;
    lose_all(&mut group).await;
    for index in 0..3 {
        restore_at(&group, index, &backup).await.unwrap();
        group.restart(index).await;
    }
    let leader = group.leader().await;
    let image = group.controller(leader).image();
    assert!(image.revision > second && image.is_revision_forgotten(second));
}

#[tokio::test]
async fn a_controller_serves_at_most_two_backups_at_a_time() {
    let group = Group::start(1).await;
    let router = router(group.controller(group.leader().await));
    // The backups are too large to be sent before the client reads them.
    let mut under_way = vec![ask(&router).await, ask(&router).await];
    for response in &under_way {
        assert_eq!(response.status(), StatusCode::OK);
    }
    let third = ask(&router).await;
    assert_eq!(third.status(), StatusCode::SERVICE_UNAVAILABLE);
    // One client leaves, and the other reads its backup.
    drop(under_way.pop());
    until_served(&router, "a place, after a client left").await;
    let body = under_way.remove(0).into_body();
    assert!(!to_bytes(body, 100_000_000).await.unwrap().is_empty());
    until_served(&router, "a place, after a backup was taken").await;
}

#[tokio::test]
async fn only_controllers_of_the_same_backup_found_a_group() {
    let mut group = Group::start(3).await;
    let leader = group.leader().await;
    FakeBroker::register(&group, leader, 1).await;
    let (first, second) = (
        back_up(&group, leader, "first.backup").await,
        back_up(&group, leader, "second.backup").await,
    );
    lose_all(&mut group).await;
    // One controller has nothing, and two have different backups of the same revision.
    restore_at(&group, 1, &first).await.unwrap();
    restore_at(&group, 2, &second).await.unwrap();
    group.restart_all().await;
    until_readiness_says(&group, 0, "controller 2 from backup").await;
    until_readiness_says(&group, 1, "controller 1 from nothing").await;
    for index in 0..3 {
        group.kill(index).await;
        group.lose_disk(index);
        restore_at(&group, index, &first).await.unwrap();
    }
    group.restart_all().await;
    group.leader().await;
}

#[tokio::test]
async fn a_failed_restore_leaves_no_files() {
    let mut group = Group::start(3).await;
    let leader = group.leader().await;
    FakeBroker::register(&group, leader, 1).await;
    create_topic(&group, leader, "t").await;
    let backup = back_up(&group, leader, "good.backup").await;
    let why = restore_at(&group, 0, &backup).await.unwrap_err();
    assert!(why.contains("is not empty"), "{why}");
    let database = group.config(0).data_dir.join("controller.db");
    let path = |name: &str| backup.with_file_name(name);
    let good = std::fs::read(&backup).unwrap();
    // A controller's database, bytes that are no database, a truncated backup, and a changed one.
    std::fs::copy(&database, path("database")).unwrap();
    std::fs::write(path("text"), "not a database").unwrap();
    std::fs::write(path("part"), &good[..good.len() / 2]).unwrap();
    let address = refusing_address();
    let at = good
        .windows(address.len())
        .position(|bytes| bytes == address.as_bytes())
        .unwrap();
    let mut changed = good.clone();
    changed[at] = b'c';
    std::fs::write(path("changed"), changed).unwrap();
    group.kill(0).await;
    group.lose_disk(0);
    for (name, expected) in [
        ("none", "cannot copy"),
        ("text", "damaged or not a backup"),
        ("part", "damaged or not a backup"),
        ("changed", "its checksum is wrong"),
        ("database", "it is not a backup"),
    ] {
        let why = restore_at(&group, 0, &path(name)).await.unwrap_err();
        assert!(why.contains(expected), "{name}: {why}");
        let left = std::fs::read_dir(group.config(0).data_dir).unwrap().count();
        assert_eq!(left, 0, "{name} left something");
    }
    restore_at(&group, 0, &backup).await.unwrap();
    // The other controllers run: a restored state cannot join an existing group.
    group.restart(0).await;
    until_readiness_says(&group, 0, "belongs to a group already").await;
}
