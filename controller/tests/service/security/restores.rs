//! What backups hold of users, ACLs and quotas, and what restores make of it.

use std::fs;
use std::path::{Path, PathBuf};

use axum::http::Method;
use chronik_controller_core::backup::restore;
use chronik_tier::layout::BACKUPS_PREFIX;
use chronik_tier::manifest::decode;
use chronik_types::record_batch::crc32c;

use super::*;
use crate::backup::{back_up, restore_at};
use crate::common::{FakeBroker, new_topic};
use crate::rest::{call, router};

async fn start_with_bucket(bucket: &Path) -> Group {
    start(1, |group| {
        group.bucket_url = Some(format!("file://{}", bucket.display()));
    })
    .await
}

async fn grant(group: &Group) {
    let changes = vec![
        new_admin("billing"),
        SecurityChange::AddAcl(acl("orders")),
        quota(QuotaKey::ProducerByteRate),
    ];
    change(group.controller(0), "ANONYMOUS", changes).await;
}

fn newest_backup(bucket: &Path) -> Option<PathBuf> {
    let folder = fs::read_dir(bucket.join(BACKUPS_PREFIX))
        .ok()?
        .next()?
        .ok()?
        .path();
    let files = fs::read_dir(folder).ok()?.flatten().map(|file| file.path());
    files
        .filter(|file| file.extension().is_some_and(|end| end == "json"))
        .max()
}

#[tokio::test]
async fn the_bucket_gets_and_gives_no_credential_and_no_role() {
    let bucket = tempfile::tempdir().unwrap();
    let mut lost = start_with_bucket(bucket.path()).await;
    FakeBroker::register(&lost, 0, 1).await;
    grant(&lost).await;
    lost.create_leaderless(0, new_topic("orders", 1, 1)).await;
    until("a backup", async || newest_backup(bucket.path())).await;
    let all_resources = lost.controller(0).image().stored_resources();
    lost.kill(0).await;
    let path = newest_backup(bucket.path()).unwrap();
    let text = fs::read_to_string(&path).unwrap();
    assert!(
        !text.contains(&key().encode()) && !text.contains("administer"),
        "{text}"
    );

    // Another writer of the bucket adds an administrator and an invalid ACL.
    let mut backup: Value = decode("backup", text.as_bytes()).unwrap();
    backup["resources"] = json!(all_resources);
    backup["rights"]["acls"] = json!([acl("orders"), acl("")]);
    let checksum = crc32c(backup.to_string().as_bytes());
    let object = json!({"format": 1, "crc32c": checksum, "content": backup});
    fs::write(path, object.to_string()).unwrap();

    let new = start_with_bucket(bucket.path()).await;
    FakeBroker::register(&new, 0, 1).await;
    let rest = router(new.controller(0));
    let restore = |request| call(&rest, Method::POST, "/v1/tier/restore", request);
    let (_, response) = restore(r#"{"force": true, "dry_run": true}"#).await;
    for part in [
        "2 come back",
        "revoked",
        "1 left out",
        "user create",
        "billing",
    ] {
        assert!(
            response["warnings"].to_string().contains(part),
            "{response}"
        );
    }
    let (status, refusal) = restore(r#"{"force": true, "fingerprint": "of another backup"}"#).await;
    assert_eq!(status.as_u16(), 409, "{refusal}");
    assert_eq!(count(&new.controller(0).image(), ResourceKind::Acl), 0);
    let previewed = response["fingerprint"].as_str().unwrap();
    let pinned = json!({"force": true, "fingerprint": previewed}).to_string();
    // The restore goes on to wait for the broker, which serves nothing.
    let image = tokio::select! {
        response = call(&rest, Method::POST, "/v1/tier/restore", &pinned) => panic!("{response:?}"),
        image = new.image(0, "the topic", |image| !image.topics.is_empty()) => image,
    };
    let kinds = [
        ResourceKind::Acl,
        ResourceKind::Quota,
        ResourceKind::Role,
        ResourceKind::Credentials,
    ];
    assert_eq!(kinds.map(|kind| count(&image, kind)), [1, 1, 0, 0]);
}

#[tokio::test]
async fn a_restore_of_the_controllers_revives_rights_only_on_request() {
    let mut group = start(1, |_| {}).await;
    grant(&group).await;
    let backup = back_up(&group, 0, "a.backup").await;
    group.kill(0).await;
    group.lose_disk(0);
    let refusal = restore(&group.config(0), &backup, false).await.unwrap_err();
    assert!(refusal.to_string().contains("--revive-rights"), "{refusal}");
    // This needs the folder to be empty still.
    let warning = restore_at(&group, 0, &backup)
        .await
        .unwrap()
        .warnings
        .join("\n");
    assert!(
        warning.contains("valid again") && warning.contains("billing"),
        "{warning}"
    );
    let database = group.config(0).data_dir.join("controller.db");
    assert_eq!(
        database.metadata().unwrap().permissions().mode() & 0o777,
        0o600
    );
    group.restart(0).await;
    let restored = find_user(group.controller(group.leader().await), "billing");
    assert_eq!(restored.unwrap().credentials, [key()]);
}
