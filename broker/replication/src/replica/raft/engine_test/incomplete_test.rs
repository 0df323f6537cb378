//! Tests of replicas that cannot rely on their log: it may have lost entries, or is not on disk yet.

use chronik_faulty_disk::FaultyDisk;
use chronik_storage::{LogEntry, Payload, Storage, StorageConfig};
use chronik_types::id::RaftGroupId;
use openraft::raft::VoteRequest;

use super::*;
use crate::replica::Vote;
use crate::replica::raft::engine::Survey;
use crate::testing::values::replica_on;
use crate::testing::wait::until;

#[tokio::test]
async fn an_incomplete_replica_votes_only_beyond_what_the_others_reported() {
    let mut cluster = with_one_record().await;
    cluster.router.cut(cluster.nodes[1].id);
    let replica = cluster.replica(1).clone();
    let (engine, candidate) = (replica.engine(), cluster.nodes[2].id);
    let storage = cluster.nodes[1].storage.as_ref().unwrap();
    storage.mark_all_incomplete().unwrap();
    replica.step_down().await;
    let grants = async |term, index| {
        let request = VoteRequest::new(Vote::new(term, candidate), Some(codec::log_id(40, index)));
        let answer = replica.engine().answer_vote(request, false).await;
        answer.unwrap().vote_granted
    };
    assert!(!grants(51, 9).await, "the others were not heard");
    assert!(matches!(replica.wake().await, Err(WakeError::Incomplete)));

    let survey = |last_log_id| Survey {
        term: 50,
        last_log_id,
    };
    engine
        .accept_survey(survey(Some(codec::log_id(40, 9))))
        .await;
    assert!(!grants(50, 9).await, "it may have voted in this term");
    assert!(!grants(51, 8).await, "it may have confirmed entry 9");
    assert!(grants(51, 9).await);
    assert!(!engine.try_complete());
    assert!(engine.candidacy(0).await.is_none() && replica.campaign(false).await.is_err());

    engine.accept_survey(survey(last_log_id(&replica))).await;
    until("the log is complete", || engine.try_complete()).await;
    assert!(!replica.log().is_incomplete());
    cluster.stop_all().await;
}

#[tokio::test]
async fn an_instance_opens_only_when_the_appends_of_the_last_one_are_durable() {
    let mut cluster = Cluster::start(1, 1).await;
    let config = StorageConfig {
        dir: "/data".into(),
        wal_file_size_bytes: 1 << 20,
        ..StorageConfig::default()
    };
    let (storage, mut disk) = Storage::open_driven(config, Arc::new(FaultyDisk::new())).unwrap();
    let replica = cluster.open_replica(replica_on(2), RaftGroupId(2), &storage);
    let log = replica.log();
    let vote = codec::encode_vote(&Vote::new_committed(1, replica_on(3)));
    log.save_vote(vote, Box::new(|_| {})).unwrap();
    while disk.step_wal() {}
    let entry = LogEntry {
        index: 0,
        term: 1,
        payload: Payload::Blank,
    };
    log.append(vec![entry], Box::new(|_| {})).unwrap();

    assert!(
        timeout(Duration::from_millis(300), replica.wake())
            .await
            .is_err()
    );
    until("the instance is open", || {
        disk.step_wal();
        replica.engine().status() == EngineStatus::Open
    })
    .await;
    assert_eq!(log.durable_index(), Some(0));
    replica.shutdown().await;
    cluster.stop_all().await;
}
