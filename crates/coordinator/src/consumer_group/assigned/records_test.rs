//! Tests of the record formats, against bytes that Apache Kafka 4.3.1's classes wrote for the same values.

use super::*;

const TOPIC: TopicId = TopicId(Uuid::from_u128(1));

/// With Kafka's key and value in hex.
fn examples() -> Vec<(GroupKind, GroupChange, &'static str, String)> {
    let id = || "m".to_owned();
    let sharing = MemberMetadata {
        rack: Some("r".to_owned()),
        client_id: "c".to_owned(),
        client_host: "h".to_owned(),
        topics: ["t".to_owned()].into(),
        ..MemberMetadata::default()
    };
    let consuming = MemberMetadata {
        instance_id: Some("i".to_owned()),
        regex: Some("x.*".to_owned()),
        rebalance_timeout_ms: 6,
        assignor: Some("range".to_owned()),
        ..sharing.clone()
    };
    let classic = MemberMetadata {
        classic: Some(ClassicMemberMetadata {
            session_timeout_ms: 8,
            protocols: vec![("p".to_owned(), Bytes::from_static(&[1]))],
        }),
        ..consuming.clone()
    };
    let shared = CurrentAssignment {
        epoch: 5,
        previous_epoch: 4,
        assigned: [((TOPIC, 0), 5)].into(),
        ..CurrentAssignment::default()
    };
    let revoking = CurrentAssignment {
        state: ReconciliationState::UnrevokedPartitions,
        assigned: [((TOPIC, 0), 3)].into(),
        revoking: [((TOPIC, 1), 2)].into(),
        ..shared.clone()
    };
    let (epoch, assignment) = (
        GroupChange::Epoch(Some((5, 9))),
        GroupChange::AssignmentEpoch(Some((5, 7))),
    );
    let target = GroupChange::TargetAssignment(id(), Some([(TOPIC, 0), (TOPIC, 2)].into()));
    let profile = |profile| GroupChange::MemberMetadata(id(), Some(profile));
    let holding = |holding| GroupChange::CurrentAssignment(id(), Some(holding));
    let (c, s) = (GroupKind::Consumer, GroupKind::Share);
    // `T` is the topic's id, and `P` a profile's start.
    #[rustfmt::skip]
    let rows = [
        (c, epoch.clone(), "0003000167", "0000000000050100080000000000000009"),
        (c, assignment.clone(), "0006000167", "0000000000050100080000000000000007"),
        (c, profile(consuming), "000500016700016d", "P01000100"),
        (c, profile(classic), "000500016700016d", "P01000c010000000802027002010000"),
        (c, target.clone(), "000700016700016d", "000002T0300000000000000020000"),
        (c, holding(revoking), "000800016700016d", "000000000005000000040102T02000000000100050200000003\
            02T0200000001010005020000000200"),
        (s, epoch, "000b000167", "000000000005000000000000000900"),
        (s, assignment, "000c000167", "0000000000050100080000000000000007"),
        (s, profile(sharing), "000a00016700016d", "000002720263026802027400"),
        (s, target, "000d00016700016d", "000002T0300000000000000020000"),
        (s, holding(shared), "000e00016700016d", "000000000005000000040002T02000000000000"),
    ];
    let expand = |value: &str| {
        let value = value.replace(
            'P',
            "0000026902720263026802027404782e2a000000060672616e6765",
        );
        value.replace('T', &format!("{:032x}", 1))
    };
    rows.map(|(kind, change, key, value)| (kind, change, key, expand(value)))
        .into()
}

/// One record of each type.
pub fn all_types() -> Vec<CoordinatorRecord> {
    let state = v1::ShareState {
        owner: 3,
        progress: Some(v1::ShareProgress::default()),
        ..Default::default()
    };
    let share = GroupChange::ShareState((TOPIC, 2), Some(state)).to_record(GroupKind::Share, "g");
    let others = examples()
        .into_iter()
        .map(|(kind, change, ..)| change.to_record(kind, "g"));
    let limited = MemberMetadata {
        regex: Some(".*".to_owned()),
        caller: Some(Box::new(v1::MemberCaller {
            user: "billing".to_owned(),
            host: "127.0.0.1".to_owned(),
            allow_if_no_acl: true,
            ..Default::default()
        })),
        ..MemberMetadata::default()
    };
    let limited = GroupChange::MemberMetadata("m".to_owned(), Some(limited))
        .to_record(GroupKind::Consumer, "g");
    others.chain([share, limited]).collect()
}

#[test]
fn records_have_kafkas_bytes() {
    for (kind, change, key, value) in examples() {
        let record = change.to_record(kind, "g");
        let written = (
            format!("{:x}", record.key),
            format!("{:x}", record.value.clone().unwrap()),
        );
        assert_eq!(written, (key.to_owned(), value), "{change:?}");
        assert_eq!(
            GroupChange::parse(&record).unwrap(),
            Some((kind, "g".to_owned(), change))
        );
    }
}

#[test]
fn records_and_their_tombstones_are_read_back() {
    for record in all_types() {
        let tombstone = CoordinatorRecord {
            value: None,
            ..record.clone()
        };
        for record in [record, tombstone] {
            let (kind, group, change) = GroupChange::parse(&record).unwrap().unwrap();
            assert_eq!(change.is_tombstone(), record.value.is_none());
            assert_eq!(change.to_record(kind, &group), record);
        }
    }
}

#[test]
fn short_epochs_of_partitions_are_unreadable() {
    let epochs_of = |tags: &[u8]| {
        // One topic with one partition.
        let bytes = [&[2][..], &[7; 16], &[2, 0, 0, 0, 3], tags].concat();
        let held = get_partitions_with_epochs(&mut &bytes[..], 9)?;
        Some(Vec::from_iter(held.into_values()))
    };
    assert_eq!(epochs_of(&[0]), Some(vec![9]));
    assert_eq!(epochs_of(&[1, 0, 1, 0]), Some(vec![9]));
    assert_eq!(epochs_of(&[1, 0, 5, 2, 0, 0, 0, 4]), Some(vec![4]));
    assert_eq!(epochs_of(&[1, 0, 4, 2, 0, 0, 0]), None);
}
