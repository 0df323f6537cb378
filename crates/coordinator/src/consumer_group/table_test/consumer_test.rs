//! Tests of consumer groups (KIP-848).

use super::*;

/// `a` has `t0 t1` and `b` has `t2 t3`, in epoch 3.
fn pair() -> Coordinator {
    let mut c = Coordinator::new();
    c.check(joins("a"), "2: t0 t1 t2 t3");
    c.check(joins("b"), "3:");
    c.check(beat("a", 2), "2: t0 t1");
    c.check(owns("a", 2, "t0 t1"), "3: t0 t1");
    c.check(beat("b", 3), "3: t2 t3");
    c
}

fn as_instance(instance: &str, request: GroupHeartbeatRequest) -> GroupHeartbeatRequest {
    GroupHeartbeatRequest {
        instance_id: Some(instance.to_owned()),
        ..request
    }
}

#[test]
fn a_partition_moves_only_after_its_owner_has_revoked_it() {
    let mut c = Coordinator::new();
    c.check(joins("a"), "2: t0 t1 t2 t3");
    c.check(joins("b"), "3:");
    c.check(beat("a", 2), "2: t0 t1");
    c.check(owns("a", 2, "t0 t1 t2"), "2");
    c.fail_over();
    c.check(beat("b", 3), "3");
    assert_eq!(c.state(), "Consumer Reconciling 2");
    c.check(owns("a", 2, "t0 t1"), "3: t0 t1");
    c.check(beat("b", 3), "3: t2 t3");
    assert_eq!(c.state(), "Consumer Stable 2");
    c.check(beat("a", -1), "-1");
    c.check(beat("b", 3), "4: t0 t1 t2 t3");
}

#[test]
fn heartbeats_of_a_stable_group_write_nothing_even_after_a_failover() {
    let mut c = pair();
    c.fail_over();
    let written = c.log.records.len();
    for _ in 0..20 {
        c.wait(Duration::from_secs(5));
        c.check(beat("a", 3), "3");
        c.check(owns("b", 3, "t2 t3"), "3");
    }
    assert_eq!(c.log.records.len(), written);
}

#[test]
fn an_old_epoch_is_fenced_unless_only_an_answer_was_lost() {
    let mut c = pair();
    c.check(owns("a", 2, "t0 t1"), "3: t0 t1");
    for wrong in [
        owns("a", 2, "t0 t2"),
        beat("a", 2),
        owns("a", 1, ""),
        beat("a", 4),
    ] {
        c.check_refused(wrong, GroupError::FencedMemberEpoch);
    }
    c.check_refused(beat("c", 3), GroupError::UnknownMember);
    c.check(joins("a"), "3: t0 t1");
}

#[test]
fn a_member_is_removed_when_it_is_silent_or_does_not_revoke() {
    let mut c = pair();
    c.wait(SESSION - Duration::from_millis(1));
    c.check(beat("a", 3), "3");
    c.wait(Duration::from_millis(1));
    c.check(beat("a", 3), "4: t0 t1 t2 t3");
    c.check(joins("c"), "5:");
    c.check(beat("a", 4), "4: t0 t1");
    c.wait(Duration::from_secs(9));
    c.check(beat("a", 4), "4");
    c.wait(Duration::from_secs(1));
    c.check_refused(beat("a", 4), GroupError::UnknownMember);
    c.check(beat("c", 5), "6: t0 t1 t2 t3");
}

#[test]
fn a_member_that_is_due_is_removed_once_the_log_takes_records_again() {
    let mut c = pair();
    c.log.is_full = true;
    c.wait(SESSION * 2);
    c.check_refused(joins("c"), GroupError::TimedOut);
    assert_eq!(c.state(), "Consumer Stable 2");
    c.log.is_full = false;
    c.wait(Duration::from_secs(1));
    assert_eq!(c.state(), "Consumer Empty 0");
}

#[test]
fn a_static_member_keeps_its_partitions_over_a_restart() {
    let mut c = Coordinator::new();
    c.check(as_instance("i", joins("a")), "2: t0 t1 t2 t3");
    c.check_refused(as_instance("i", joins("b")), GroupError::UnreleasedInstance);
    c.check(as_instance("i", beat("a", -2)), "-2");
    c.fail_over();
    c.check(as_instance("i", joins("b")), "2: t0 t1 t2 t3");
    c.check_refused(as_instance("i", beat("a", 2)), GroupError::FencedInstance);
    c.check(as_instance("i", beat("b", -2)), "-2");
    c.check(joins("c"), "3:");
    c.wait(SESSION / 2);
    c.check(beat("c", 3), "3");
    c.wait(SESSION / 2);
    c.check(beat("c", 3), "4: t0 t1 t2 t3");
}

#[test]
fn a_pattern_follows_the_topics() {
    let mut c = Coordinator::new();
    let by_pattern = |pattern: &str| GroupHeartbeatRequest {
        topics: None,
        regex: Some(pattern.to_owned()),
        ..joins("a")
    };
    for invalid in ["[", ")(", "(?=t)", "(t{1000}){1000}"] {
        assert_eq!(
            c.ask(by_pattern(invalid)),
            Err(GroupError::InvalidRegularExpression),
            "{invalid}"
        );
    }
    assert_eq!(c.state(), "none");
    c.check(by_pattern("[uv]"), "2:");
    c.set_topics(&[("t", 4), ("u", 1)]);
    c.check(beat("a", 2), "3: u0");
    c.set_topics(&[("u", 2), ("v", 1)]);
    c.fail_over();
    c.check(beat("a", 3), "4: u0 u1 v0");
    c.set_topics(&[("v", 1)]);
    c.check(beat("a", 4), "4: v0");
    c.check(owns("a", 4, "v0"), "5: v0");
}

#[test]
fn members_that_join_together_are_assigned_together() {
    let mut c = Coordinator::with(|_| {});
    c.check(joins("a"), "2: t0 t1 t2 t3");
    c.check(joins("b"), "2:");
    c.check(joins("c"), "2:");
    assert_eq!(c.state(), "Consumer Assigning 3");
    c.wait(Duration::from_secs(1));
    c.check(beat("a", 2), "2: t0 t1");
    c.check(beat("b", 2), "4:");
}

#[test]
fn a_member_commits_under_any_epoch_since_it_got_the_partition() {
    let mut c = pair();
    assert_eq!(c.commit(&member("a", 3), "t0"), Ok(()));
    assert_eq!(c.commit(&member("a", 2), "t0"), Ok(()));
    for (id, epoch) in [("a", 2), ("b", 2), ("b", 4)] {
        assert_eq!(
            c.commit(&member(id, epoch), "t2"),
            Err(GroupError::StaleMemberEpoch)
        );
    }
    assert_eq!(c.commit(&outside(), "t0"), Err(GroupError::UnknownMember));
    let old = CallerMembership {
        supports_member_epochs: false,
        ..member("a", 3)
    };
    assert_eq!(c.commit(&old, "t0"), Err(GroupError::UnsupportedVersion));
    assert_eq!(
        c.table.fetch_offsets("g", &member("a", 2), None),
        Err(GroupError::StaleMemberEpoch)
    );
    assert_eq!(c.offset_count(), 1);
}

#[test]
fn offsets_of_subscribed_topics_stay_and_an_empty_group_expires() {
    let mut c = Coordinator::with(|config| {
        config.offsets_retention_seconds = 10;
        config.offsets_retention_check_interval_ms = 1_000;
    });
    c.check(joins("a"), "2: t0 t1 t2 t3");
    c.commit(&member("a", 2), "t0 u0").unwrap();
    let deleted =
        c.run(|table, step| table.delete_offsets(step, "g", &[topic_partitions("t", &[0])]));
    assert_eq!(deleted, Ok(vec![Err(GroupError::SubscribedToTopic)]));
    assert_eq!(
        c.run(|table, step| table.delete_group(step, "g")),
        Err(GroupError::NonEmptyGroup)
    );
    c.wait(Duration::from_secs(11));
    assert_eq!(c.offset_count(), 1);
    c.check(beat("a", -1), "-1");
    c.wait(Duration::from_secs(11));
    c.fail_over_compacted(c.log.records.len(), true);
    assert_eq!((c.state().as_str(), c.log.records.len()), ("none", 0));
}

#[test]
fn an_old_offset_expires_only_once_the_group_has_been_empty_for_the_retention() {
    let mut c = Coordinator::with(|config| {
        config.offsets_retention_seconds = 10;
        config.offsets_retention_check_interval_ms = 1_000;
    });
    c.check(joins("a"), "2: t0 t1 t2 t3");
    c.commit(&member("a", 2), "t0").unwrap();
    c.wait(Duration::from_secs(11));
    c.check(beat("a", -1), "-1");
    c.wait(Duration::from_secs(4));
    c.fail_over();
    c.wait(Duration::from_secs(4));
    assert_eq!(c.offset_count(), 1);
    c.wait(Duration::from_secs(3));
    assert_eq!(c.state(), "none");
}

#[test]
fn bad_requests_name_their_fault() {
    let mut c = Coordinator::with(|config| config.members_max = 1);
    let invalid = GroupError::InvalidRequest;
    let cases = [
        (joins(" "), invalid("MemberId can't be empty.")),
        (beat("a", -3), invalid("MemberEpoch is invalid.")),
        (beat("a", -2), invalid("InstanceId can't be null.")),
        (
            GroupHeartbeatRequest {
                owned: None,
                ..joins("a")
            },
            invalid("TopicPartitions must be empty when (re-)joining."),
        ),
        (
            GroupHeartbeatRequest {
                assignor: Some("simple".to_owned()),
                ..joins("a")
            },
            GroupError::UnsupportedAssignor,
        ),
        (beat("a", 1), GroupError::UnknownGroup),
    ];
    for (request, error) in cases {
        c.check_refused(request, error);
    }
    c.ask(joins("a")).unwrap();
    let full = "the group is full: 2 members are needed, and consumer-groups.members-max allows 1";
    assert_eq!(c.ask(joins("b")).unwrap_err().to_string(), full);
}

#[test]
fn the_sample_has_the_partitions_of_members_that_never_committed() {
    let groups = pair().table.sample();
    assert_eq!(groups[0].topics[0].uncommitted, [0, 1, 2, 3]);
}
