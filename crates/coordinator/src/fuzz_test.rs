//! Fuzz tests: coordinators read or skip any record in their partitions.

use bytes::Bytes;
use chronik_fuzz::{Counted, Random, Subject, check};
use chronik_types::id::ProducerId;
use uuid::Uuid;

use crate::consumer_group::assigned::records::GroupChange;
use crate::consumer_group::assigned::records::tests::all_types;
use crate::consumer_group::consumer_protocol::{
    ConsumerAssignment, ConsumerSubscription, encode_subscription,
};
use crate::consumer_group::records::{
    GroupMemberValue, GroupMetadataValue, GroupRecordKey, OffsetCommitValue, group_record,
    offset_record,
};
use crate::runtime::batch;
use crate::testing::sealed;
use crate::transactions::record as transaction_record;
use crate::transactions::transaction::{
    TransactionMetadata, TransactionOutcome, TransactionPartitions,
};

#[global_allocator]
static ALLOCATOR: Counted = Counted;

fn records(random: &mut Random) -> Vec<u8> {
    let offset = OffsetCommitValue {
        offset: random.number(),
        leader_epoch: 3,
        metadata: "metadata".to_owned(),
        commit_timestamp_ms: random.number(),
        expire_timestamp_ms: None,
        topic_id: Uuid::from_u128(random.below(2).into()),
        recovery_epoch: (random.below(2) == 0).then_some(3),
    };
    let member = |number: u64| GroupMemberValue {
        member_id: number.to_string(),
        group_instance_id: None,
        client_id: "client".to_owned(),
        client_host: "/127.0.0.1".to_owned(),
        rebalance_timeout_ms: 7,
        session_timeout_ms: 8,
        subscription: Bytes::from_static(b"subscription"),
        assignment: Bytes::from_static(b"assignment"),
    };
    let group = GroupMetadataValue {
        protocol_type: "consumer".to_owned(),
        generation: 3,
        protocol: Some("range".to_owned()),
        leader: None,
        current_state_timestamp_ms: random.number(),
        members: (0..random.below(4)).map(member).collect(),
    };
    let partitions = (0..random.below(4)).map(|partition| partition as i32);
    let partitions = TransactionPartitions::from([("topic".to_owned(), partitions.collect())]);
    let transaction = TransactionMetadata::new(ProducerId(random.number()), 7, 9);
    let mut transaction = transaction.with_partitions(&partitions, 8);
    transaction.previous = Some(Box::new(TransactionOutcome {
        producer: transaction.producer,
        is_commit: true,
        version: 2,
        partitions,
        image_revisions: 3..=4,
    }));
    let records = [
        offset_record("group", "topic", 1, Some(&offset)),
        group_record("group", Some(&group)),
        transaction_record::transaction_record("id", Some(&transaction)),
    ];
    batch::encode(&[&records[..], &all_types()].concat(), 5).to_vec()
}

fn read_records(input: &[u8]) {
    let Ok((_, records)) = batch::decode(&sealed(input)) else {
        return;
    };
    for (_, record) in records {
        let _ = GroupChange::parse(&record);
        let _ = GroupRecordKey::parse(&record.key);
        let _ = transaction_record::parse_key(&record.key);
        let Some(value) = record.value else { continue };
        let _ = OffsetCommitValue::parse(&value);
        let _ = GroupMetadataValue::parse(&value);
        let _ = transaction_record::parse_value(&value);
    }
}

fn subscriptions(random: &mut Random) -> Vec<u8> {
    let partitions = vec![("topic".to_owned(), (0..random.below(4) as i32).collect())];
    let subscription = encode_subscription(&["topic"], &partitions);
    match random.below(2) {
        0 => subscription.to_vec(),
        _ => ConsumerAssignment::encode(&partitions, &subscription).to_vec(),
    }
}

fn read_subscription(input: &[u8]) {
    let _ = ConsumerSubscription::parse(input);
    let _ = ConsumerAssignment::parse(input);
}

#[test]
fn broken_input_is_refused() {
    let subjects = vec![
        Subject::new("records of coordinators", records, read_records),
        Subject::new(
            "subscriptions and assignments",
            subscriptions,
            read_subscription,
        ),
    ];
    check(subjects, 300);
}
