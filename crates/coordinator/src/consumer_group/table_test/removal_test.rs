//! Tests of what removes committed offsets and share state, and of what must not.

use chronik_types::cluster_image::ControllerRestore;

use super::*;

const DAY: Duration = Duration::from_secs(24 * 3_600);

#[test]
fn an_offset_counts_only_for_the_topic_id_of_its_commit() {
    let mut c = Coordinator::new();
    c.commit(&outside(), "t0").unwrap();
    // A broker that has not seen the deletion.
    c.view.store(Arc::default());
    c.fail_over();
    c.set_image(image_with_topics(&[("t", 1, 4)]));
    let asked = [topic_partitions("t", &[0])];
    let fetched = c
        .table
        .fetch_offsets("g", &outside(), Some(&asked))
        .unwrap();
    assert_eq!((&fetched[0].value, c.offset_count()), (&None, 0));
    assert_eq!(c.commit(&outside(), "t0"), Err(GroupError::Loading));
    c.set_topics(&[("t", 4)]);
    assert_eq!(c.offset_count(), 1);
}

#[test]
fn only_a_deletion_takes_offsets_and_share_state_along() {
    let mut restored = ClusterImage::default();
    restored.restores.push(ControllerRestore {
        backup_revision: 0,
        revision: 9,
    });
    let absent = ClusterImage::default();
    let deleted = image_after(&Coordinator::new().view.load().image, &[]);
    for (image, expected) in [(restored, (1, 4)), (absent, (1, 4)), (deleted, (0, 0))] {
        let (mut consumers, mut sharers) = (Coordinator::new(), Coordinator::new());
        consumers.commit(&outside(), "t0").unwrap();
        sharers.send(GroupKind::Share, &joins("a")).unwrap();
        for c in [&mut consumers, &mut sharers] {
            c.set_image(image.clone());
            c.set_topics(&[("t", 4)]);
            c.fail_over();
        }
        let shares = &sharers
            .table
            .assigned_group("g", GroupKind::Share)
            .unwrap()
            .share_states;
        assert_eq!((consumers.offset_count(), shares.len()), expected);
    }
}

#[test]
fn steps_of_the_clock_do_not_shorten_the_retention() {
    const MONTH_MS: i64 = 30 * DAY.as_millis() as i64;
    for before_commit_ms in [0, -MONTH_MS] {
        let mut c = Coordinator::new();
        c.wait(40 * DAY);
        c.log.now.wall_ms += before_commit_ms;
        c.commit(&outside(), "t0").unwrap();
        c.log.now.wall_ms += MONTH_MS;
        c.wait(6 * DAY);
        assert_eq!(c.offset_count(), 1);
        c.wait(2 * DAY);
        assert_eq!(c.offset_count(), 0);
    }
}
