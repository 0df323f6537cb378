//! Tests of requests: heartbeats, votes, snapshots, and another broker at the peer's address.

use super::*;

async fn grants_vote(client: &mut ReplicaClient, request: &VoteRequest<TypeConfig>) -> bool {
    let answer = client.vote(request.clone(), RPCOption::new(LIMIT));
    answer.await.unwrap().vote_granted
}

async fn grants_pre_vote(client: &mut ReplicaClient, request: &VoteRequest<TypeConfig>) -> bool {
    let answer = client.pre_vote(request.clone(), RPCOption::new(LIMIT));
    answer.await.unwrap().vote_granted
}

#[tokio::test]
async fn a_heartbeat_takes_one_request_and_ends() {
    let (one, two) = pair().await;
    two.groups.add(5, FakeReplica::new(replica(TWO)));
    let mut network = one.peers.network(RaftGroupId(5), replica(ONE));
    let mut client = network.new_heartbeat_client(replica(TWO), &()).await;
    for (index, good) in [(40, true), (400, false)] {
        let request = AppendEntriesRequest::<TypeConfig> {
            prev_log_id: Some(log_id(3, index)),
            entries: Vec::new(),
            ..append(1, 0)
        };
        let input = futures::stream::iter(vec![request; 3]);
        let mut output = client
            .stream_append(input, RPCOption::new(LIMIT))
            .await
            .unwrap();
        let first = timeout(LIMIT, output.next()).await.unwrap();
        assert_eq!(first.unwrap().unwrap().is_ok(), good);
        assert!(timeout(LIMIT, output.next()).await.unwrap().is_none());
    }
    let contact = two.peers.leader_contacts().leader(RaftGroupId(5));
    assert_eq!(contact.unwrap().broker, ONE);
}

#[tokio::test]
async fn votes_are_answered_and_a_longer_log_causes_a_nudge() {
    let (one, mut two) = pair().await;
    two.groups.add(5, FakeReplica::new(replica(TWO)));
    let mut client = one.client(5, replica(TWO)).await;
    let mut request = VoteRequest::<TypeConfig>::new(vote(4, ONE), Some(log_id(3, 60)));
    assert!(grants_vote(&mut client, &request).await);
    assert!(grants_pre_vote(&mut client, &request).await);
    assert!(two.nudged.try_recv().is_err());

    request.last_log_id = Some(log_id(3, 10));
    // A pre-vote causes a nudge too. Otherwise a group whose only candidate has a shorter log would never get a leader.
    assert!(!grants_pre_vote(&mut client, &request).await);
    let nudge = |term| {
        let group = RaftGroupId(5);
        Some(CampaignRequest { group, term })
    };
    assert_eq!(two.nudged.recv().await, nudge(3), "term 4 is not taken");
    assert!(!grants_vote(&mut client, &request).await);
    assert_eq!(two.nudged.recv().await, nudge(4));

    let mut client = one.client(99, replica(TWO)).await;
    let request = VoteRequest::<TypeConfig>::new(vote(4, ONE), None);
    assert!(client.vote(request, RPCOption::new(LIMIT)).await.is_err());
}

/// Senders give up and ask again, while the number of open requests of a peer is limited.
#[tokio::test]
async fn a_request_to_a_stuck_replica_gets_an_error() {
    let (one, two) = pair().await;
    let stuck = FakeReplica {
        is_stuck: true,
        ..FakeReplica::new(replica(TWO))
    };
    two.groups.add(5, stuck);
    let mut client = one.client(5, replica(TWO)).await;
    let request = VoteRequest::<TypeConfig>::new(vote(4, ONE), Some(log_id(3, 60)));
    let answer = timeout(LIMIT, client.vote(request, RPCOption::new(LIMIT))).await;
    let error = answer.expect("an answer").unwrap_err().to_string();
    assert!(error.contains("no answer in time"), "{error}");
}

#[tokio::test]
async fn a_replica_behind_the_start_of_the_leaders_log_requests_a_copy() {
    let (one, mut two) = pair().await;
    two.groups.add(5, FakeReplica::new(replica(TWO)));
    let mut client = one.client(5, replica(TWO)).await;
    let mut ask = async |index| {
        let snapshot = crate::replica::raft::config::PartitionSnapshot {
            meta: crate::replica::raft::config::SnapshotMeta {
                last_log_id: Some(log_id(3, index)),
                last_membership: Default::default(),
            },
            snapshot: bytes::Bytes::new(),
        };
        let never = std::future::pending();
        let leader = vote(3, ONE);
        client
            .full_snapshot(leader, snapshot, never, RPCOption::new(LIMIT))
            .await
    };
    assert_eq!(ask(HAS_UP_TO).await.unwrap().vote, vote(3, ONE));
    assert!(two.behind.try_recv().is_err());
    assert!(ask(HAS_UP_TO + 1).await.is_err());
    let behind = LogCopyRequest {
        group: RaftGroupId(5),
        leader: replica(ONE),
        term: 3,
    };
    assert_eq!(two.behind.recv().await, Some(behind));
}

#[tokio::test]
async fn a_connected_resting_leader_is_not_voted_out() {
    let (one, two) = pair().await;
    // Node two follows a leader on broker 3, which is connected.
    let three = BrokerId(3);
    let follower = FakeReplica {
        vote: vote(3, three),
        ..FakeReplica::new(replica(TWO))
    };
    let follower = two.groups.add(5, follower);
    let port = HeldPort::bind();
    let node_three = node(three, Some(port.address)).await;
    two.dial(three, node_three.address);
    let status = two.wait_for(three, LinkState::Up).await;
    let mut client = one.client(5, replica(TWO)).await;
    let request = VoteRequest::<TypeConfig>::new(vote(4, ONE), Some(log_id(3, 60)));
    let is_granted = grants_pre_vote(&mut client, &request).await;
    assert!(is_granted, "broker 3 has made no contact yet");

    two.peers.leader_contacts().record(
        RaftGroupId(5),
        &*follower,
        three,
        status.incarnation.unwrap(),
    );
    assert!(!grants_pre_vote(&mut client, &request).await);

    drop(node_three);
    two.wait_for(three, LinkState::Refused).await;
    assert!(grants_pre_vote(&mut client, &request).await);
}

#[tokio::test]
async fn another_broker_at_the_peers_address_is_rejected() {
    let (one, two) = (node(ONE, None).await, node(TWO, None).await);
    one.dial(BrokerId(9), two.address);
    let status = one.wait_for(BrokerId(9), LinkState::Unreachable).await;
    assert_eq!(status.incarnation, None);
}
