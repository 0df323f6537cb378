//! Tests of the images that a broker keeps from before a restore of the controllers.

use super::*;

#[tokio::test]
async fn a_broker_with_an_empty_disk_pauses_deletions_after_a_restore() {
    let mut restored = image(&[(7, &[replica(1, 5), replica(2, 5)])]);
    restored.set_fact(ClusterFact::DeletionsPausedAt(Some(1)));
    let (folder, restored) = (tempfile::tempdir().unwrap(), Arc::new(restored));
    let mut before = PreRestoreImages::load(folder.path(), BrokerId(1), &Arc::default()).unwrap();
    let mut assignment = BrokerAssignment::new(BrokerId(1));
    assignment.apply(&restored, before.apply_image(&restored).await);
    assert_eq!(
        assignment.desired[&RaftGroupId(7)].state.log.retention_ms,
        -1
    );
}

#[tokio::test]
async fn a_saved_image_below_the_floor_still_shows_what_a_restore_has_forgotten() {
    let mut saved = image(&[(7, &[replica(1, 20)])]);
    saved.revision = 25;
    let mut restored = ClusterImage {
        revision: 110,
        ..Default::default()
    };
    restored.restores.push(ControllerRestore {
        backup_revision: 10,
        revision: 100,
    });
    let folder = tempfile::tempdir().unwrap();
    let mut before = PreRestoreImages::load(folder.path(), BrokerId(1), &Arc::new(saved)).unwrap();
    before.apply_image(&Arc::default()).await;
    before.apply_image(&Arc::new(restored)).await;
    let kept = chronik_client::load_image(&folder.path().join("before-restores/25"));
    assert_eq!(kept.unwrap().unwrap().topics.len(), 1);
}

#[test]
fn an_unreadable_image_from_before_a_restore_is_an_error() {
    let folder = tempfile::tempdir().unwrap();
    let load = || {
        let loaded = PreRestoreImages::load(folder.path(), BrokerId(1), &Arc::default());
        loaded.map(|all| all.images().len())
    };
    let own = folder.path().join("before-restores/9");
    std::fs::create_dir_all(&own).unwrap();
    assert_eq!(load().unwrap(), 0);
    chronik_client::save_image(&own, &image(&[(7, &[replica(1, 5)])])).unwrap();
    assert_eq!(load().unwrap(), 1);
    std::fs::write(own.join("cluster-image"), "torn").unwrap();
    let why = format!("{:#}", load().unwrap_err());
    assert!(why.contains("9/cluster-image is damaged"), "{why}");
}
