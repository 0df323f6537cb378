//! Tests of sessions: the order of appends, back-pressure, and how sessions end.

use super::*;

#[tokio::test]
async fn appends_are_answered_in_their_order() {
    let (one, two) = pair().await;
    two.groups.add(5, FakeReplica::new(replica(TWO)));
    let mut client = one.session(5, replica(TWO)).await;
    for index in 0..500 {
        let size = if index % 100 == 0 { 900_000 } else { 3_000 };
        client.send(append(index, size));
    }
    for index in 0..500 {
        assert_eq!(client.next().await, Ok(index));
    }
    assert!(
        one.peers.inner.options.metrics.peer_appends_split.get() > 0,
        "a link's first window is small"
    );
    assert!(client.session.is_idle());
    let contact = two.peers.leader_contacts().leader(RaftGroupId(5));
    assert_eq!(contact.unwrap().broker, ONE);
}

#[tokio::test]
async fn a_session_to_a_missing_replica_ends() {
    let (one, two) = pair().await;
    two.groups.add(5, FakeReplica::new(replica(TWO)));
    let stranger = ReplicaId {
        incarnation: 8,
        ..replica(TWO)
    };
    for (group, to) in [(6, replica(TWO)), (5, stranger)] {
        let mut client = one.session(group, to).await;
        client.send(append(0, 10));
        assert_eq!(client.next().await, Err(RaftNetworkError::Absent));
    }
}

#[tokio::test]
async fn a_replica_that_stops_ends_the_session() {
    let (one, two) = pair().await;
    let stopping = FakeReplica {
        fails_at: Some(1),
        ..FakeReplica::new(replica(TWO))
    };
    two.groups.add(5, stopping);
    let mut client = one.session(5, replica(TWO)).await;
    (0..3).for_each(|index| client.send(append(index, 10)));
    assert_eq!(client.next().await, Ok(0));
    let error = client.error().await;
    assert!(error.contains("as the test wants"), "{error}");
}

#[tokio::test]
async fn a_session_waits_for_a_dead_peer_and_a_request_fails() {
    let (one, port) = (node(ONE, None).await, HeldPort::bind());
    one.dial(TWO, port.address);
    one.wait_for(TWO, LinkState::Refused).await;
    let mut opening = one.network(5).open_session(replica(TWO));
    assert!(futures::poll!(&mut opening).is_pending());
    let refused = one.ask(TWO, RaftRequest::Vote(candidacy(ONE, 60))).await;
    let error = refused.unwrap_err().to_string();
    assert!(error.contains("not connected"), "{error}");
    assert_eq!(one.network(5).responsive_since(TWO, LIMIT), None);

    let began = Instant::now();
    let _two = node(TWO, Some(port.address)).await;
    within(opening).await;
    assert!(one.network(5).responsive_since(TWO, LIMIT) >= Some(began));
    assert_eq!(one.network(5).responsive_since(TWO, Duration::ZERO), None);
}

#[tokio::test]
async fn a_broken_connection_ends_its_sessions_and_a_new_one_takes_over() {
    let port = HeldPort::bind();
    let (one, two) = (node(ONE, None).await, node(TWO, Some(port.address)).await);
    one.dial(TWO, port.address);
    let before = one.wait_for(TWO, LinkState::Up).await;
    two.groups.add(5, FakeReplica::holding(replica(TWO)));
    let mut client = one.session(5, replica(TWO)).await;
    client.send(append(0, 10));
    assert!(client.is_pending().await);

    drop(two);
    let error = client.error().await;
    assert!(error.contains("broke"), "{error}");
    one.wait_for(TWO, LinkState::Refused).await;
    assert_eq!(one.network(5).responsive_since(TWO, LIMIT), None);

    let two = node(TWO, Some(port.address)).await;
    two.groups.add(5, FakeReplica::new(replica(TWO)));
    let after = one.wait_for(TWO, LinkState::Up).await;
    assert_ne!(before.incarnation, after.incarnation);
    let mut client = one.session(5, replica(TWO)).await;
    client.send(append(0, 10));
    assert_eq!(client.next().await, Ok(0));
}

#[tokio::test]
async fn a_slow_group_gets_back_pressure_and_delays_no_other() {
    let (one, two) = pair().await;
    let follower = two.groups.add(5, FakeReplica::holding(replica(TWO)));
    two.groups.add(6, FakeReplica::new(replica(TWO)));
    let mut slow = one.session(5, replica(TWO)).await;
    let mut quick = one.session(6, replica(TWO)).await;
    (0..1_000).for_each(|index| slow.send(append(index, 10)));
    let received = || follower.received.lock().len();
    let deadline = Instant::now() + LIMIT;
    for index in (0..).take_while(|index| *index < 200 || received() < SESSION_APPENDS_MAX) {
        assert!(Instant::now() < deadline, "the window does not fill");
        quick.send(append(index, 50_000));
        assert!(slow.is_pending().await);
        assert_eq!(quick.next().await, Ok(index));
    }
    assert!(slow.is_pending().await);
    assert_eq!(slow.unsent.len(), 1_000 - SESSION_APPENDS_MAX);
    follower.respond_to_oldest();
    assert_eq!(slow.next().await, Ok(0));
}

#[tokio::test]
async fn a_new_voter_is_no_longer_throttled() {
    let (one, two) = pair().await;
    two.groups.add(5, FakeReplica::new(replica(TWO)));
    let mut client = one.session(5, replica(TWO)).await;
    client.is_voter = false;
    (0..2).for_each(|index| client.send(append(index, 100_000)));
    assert_eq!(client.next().await, Ok(0));
    // The first append has used up the rate of a quarter of an hour.
    assert!(client.is_pending().await);
    assert_eq!(client.unsent.len(), 1, "the limit holds");
    client.is_voter = true;
    assert_eq!(client.next().await, Ok(1));
}

#[tokio::test]
async fn messages_without_records_pass_an_exhausted_budget() {
    const MIB: usize = 1 << 20;
    let (one, two) = pair().await;
    let mut held = Vec::new();
    // More than enough sessions to use up the link's budget.
    for group in 1..=(2 * LINK_BYTES_MAX / SESSION_BYTES_MIN) as u64 {
        // Like a follower with a full disk, it sends no response.
        two.groups.add(group, FakeReplica::holding(replica(TWO)));
        let mut client = one.session(group, replica(TWO)).await;
        (0..4).for_each(|index| client.send(append(index, MIB)));
        assert!(client.is_pending().await);
        held.push(client);
    }
    two.groups.add(1_000, FakeReplica::new(replica(TWO)));
    let mut client = one.session(1_000, replica(TWO)).await;
    let mut blank = append(0, 0);
    blank.entries[0].payload = RaftPayload::Blank;
    client.send(blank);
    assert_eq!(client.next().await, Ok(0));

    // An append that waits for the budget keeps the memory of its read.
    let memory = client.session.read_memory().clone();
    (client.session).send(append(1, MIB), Some(memory.force_reserve(MIB)));
    assert!(client.is_pending().await);
    assert_eq!(memory.used_bytes(), MIB, "the budget is used up");
    drop(held);
    assert_eq!(client.next().await, Ok(1));
    assert_eq!(memory.used_bytes(), 0);
}
