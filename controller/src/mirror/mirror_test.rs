//! Tests of the commands of mirrors, of the conditions for a switch, and of the copy of ACLs.

use chronik_kafka_client::{Metadata, TopicMetadata};
use chronik_proto::v1::{MirrorPartition, MirrorPhase};
use chronik_security::acl::Acl;
use chronik_security::change::{Actor, Batch, Change, security_revision};
use chronik_types::cluster_level::ClusterLevel;
use chronik_types::id::PartitionIndex;
use chronik_types::mirror::{Mirror, MirrorState};

use super::command::{Action, Step};
use super::findings::Findings;
use super::source::Ends;
use super::survey::Survey;
use super::{acls, members, promote, reverse, stop};
use crate::apply::apply;
use crate::command::{Command, Outcome, PartitionsPlan, SetTopicConfigs, TopicPlan, TopicRefusal};
use crate::state::{State, StateDump};
use crate::testing::{broker_ids, configs, registration, topic_id};

pub(super) const NAME: &str = "east";

pub(super) fn mirror() -> Mirror {
    Mirror {
        name: NAME.to_owned(),
        source: vec!["a:1".to_owned(), "b:2".to_owned()],
        source_cluster_id: "other".to_owned(),
        credentials: Some("reader".to_owned()),
        topics: vec!["t*".to_owned()],
        groups: vec!["billing, eu*".to_owned(), "g".to_owned()],
        copies_acls: true,
        bytes_per_second: Some(7),
        topic_configs: configs(&[("segment.ms", "9")]),
        ..Mirror::default()
    }
}

fn run(state: &mut State, action: Action) -> Outcome {
    let command = serde_json::to_string(&action.planned_on(&state.image, NAME)).unwrap();
    apply(state, serde_json::from_str(&command).unwrap()).0
}

/// Topic `tN` has the id N in both clusters.
fn creation(numbers: impl IntoIterator<Item = u128>) -> Action {
    let plan = |number| TopicPlan {
        topic_id: topic_id(number),
        name: format!("t{number}"),
        configs: configs(&[]),
        assignments: vec![broker_ids(&[1])],
        by_hand: false,
    };
    Action::CreateTopics(
        numbers
            .into_iter()
            .map(|number| (plan(number), topic_id(number)))
            .collect(),
    )
}

pub(super) fn with_topics(count: u128) -> State {
    let mut state = State::default();
    apply(
        &mut state,
        Command::SetResourceConfigs(ClusterLevel::V0_2.resource()),
    );
    apply(&mut state, Command::RegisterBroker(registration(1, 1, 1)));
    run(&mut state, Action::store(&mirror(), Vec::new()));
    run(&mut state, creation(1..=count));
    state
}

/// The command that stops the first topics.
fn stopping(state: &State, count: usize) -> Command {
    stop::stop(
        &state.image,
        &mirror(),
        &members(&state.image, NAME)[..count],
    )
    .planned_on(&state.image, NAME)
}

fn stop_first(state: &mut State, count: usize) {
    let command = stopping(state, count);
    assert_eq!(apply(state, command).0, Outcome::Done);
}

fn settle(state: &mut State) {
    let steps = members(&state.image, NAME)
        .iter()
        .map(|member| Step::to(MirrorState::Stopped, member))
        .collect();
    let action = Action::store(&state.image.mirror(NAME).unwrap(), steps);
    assert_eq!(run(state, action), Outcome::Done);
}

fn set_config(name: &str) -> SetTopicConfigs {
    SetTopicConfigs {
        topic_id: topic_id(1),
        expected: configs(&[]),
        configs: configs(&[(name, "5")]),
    }
}

fn growth() -> Vec<PartitionsPlan> {
    vec![PartitionsPlan {
        topic_id: topic_id(1),
        present_count: 1,
        replication_factor: None,
        assignments: vec![broker_ids(&[1])],
        by_hand: false,
    }]
}

#[test]
fn thousands_of_topics_stop_in_one_revision_that_a_snapshot_keeps() {
    let mut state = with_topics(3000);
    let before = state.image.revision;
    stop_first(&mut state, 3000);
    let snapshot = serde_json::to_string(&StateDump::from(&state)).unwrap();
    let image = State::try_from(serde_json::from_str::<StateDump>(&snapshot).unwrap())
        .unwrap()
        .image;
    assert_eq!(
        image.mirror(NAME),
        Some(Mirror {
            is_stopped: true,
            ..mirror()
        })
    );
    let states = image
        .mirror_topics()
        .map(|(_, record)| (record.state, record.epoch));
    assert_eq!(
        Vec::from_iter(states),
        [(MirrorState::Stopping, before + 1); 3000]
    );
}

#[test]
fn a_switch_leaves_out_no_topic_or_partition_that_a_sync_has_just_added() {
    for added in [creation([2]), Action::CreatePartitions(growth())] {
        let mut state = with_topics(1);
        let planned = stopping(&state, 1);
        run(&mut state, added);
        assert_eq!(apply(&mut state, planned), (Outcome::Outdated, None));
    }
}

#[test]
fn a_sync_that_was_planned_before_a_switch_changes_nothing() {
    let of_first_topic = || {
        [
            Action::SetConfigs(vec![set_config("retention.ms")]),
            Action::CreatePartitions(growth()),
        ]
    };
    let mut state = with_topics(2);
    stop_first(&mut state, 1);
    assert_eq!(state.image.mirror(NAME), Some(mirror()));
    for action in of_first_topic() {
        assert_eq!(run(&mut state, action), Outcome::Outdated);
    }
    let mut state = with_topics(1);
    let planned = [
        creation([2]).planned_on(&state.image, NAME),
        acl_sync(&state, &["ALLOW READ TOPIC t1"]),
    ];
    stop_first(&mut state, 1);
    for command in planned {
        assert_eq!(apply(&mut state, command), (Outcome::Outdated, None));
    }
    assert_eq!(run(&mut state, creation([2])), Outcome::Outdated);
    check_acls(&mut state, &["ALLOW READ GROUP g"], &[]);
}

#[test]
fn what_is_copied_changes_locally_only_after_the_switch() {
    let (refused, done) = (
        Outcome::Topics(vec![Err(TopicRefusal::Changed)]),
        Outcome::Topics(vec![Ok(topic_id(1))]),
    );
    assert_eq!(
        apply(
            &mut with_topics(1),
            Command::SetTopicConfigs(set_config("segment.ms"))
        )
        .0,
        done
    );
    for command in [
        Command::SetTopicConfigs(set_config("retention.ms")),
        Command::CreatePartitions { topics: growth() },
    ] {
        let mut state = with_topics(1);
        assert_eq!(apply(&mut state, command.clone()).0, refused);
        stop_first(&mut state, 1);
        settle(&mut state);
        assert_eq!(apply(&mut state, command).0, done);
    }
}

#[test]
fn a_mirror_is_deleted_only_when_its_topics_take_writes_and_leaves_them_and_its_acls() {
    let (mut state, acls) = (with_topics(2), ["ALLOW WRITE TOPIC t1"]);
    check_acls(&mut state, &acls, &acls);
    apply(
        &mut state,
        Command::DeleteTopics {
            topic_ids: vec![topic_id(2)],
            purges: false,
        },
    );
    stop_first(&mut state, 1);
    assert_eq!(run(&mut state, Action::Delete), Outcome::Outdated);
    settle(&mut state);
    assert_eq!(run(&mut state, Action::Delete), Outcome::Done);
    assert_eq!(
        (
            state.image.topics.len(),
            state.image.mirror_topics().count()
        ),
        (1, 0)
    );
    run(&mut state, Action::store(&mirror(), Vec::new()));
    check_acls(&mut state, &[], &acls);
}

/// The kinds of findings for a partition with 10 records, whose source has these ends.
fn obstacles(phase: MirrorPhase, ends: [i64; 2], adjust: fn(&mut MirrorPartition)) -> String {
    let image = with_topics(1).image;
    let mut report = MirrorPartition {
        raft_group_id: 1,
        phase: phase.into(),
        epoch: image.revision,
        high_watermark: 10,
        ..Default::default()
    };
    adjust(&mut report);
    let (survey, mut findings) = (
        Survey::new(image.clone(), vec![report]),
        Findings::default(),
    );
    let ends = ends
        .map(|end| Ends::from_iter((end >= 0).then_some(((topic_id(1), PartitionIndex(0)), end))));
    let member = &members(&image, NAME)[0];
    if phase == MirrorPhase::Sealed {
        reverse::compare(&survey, member, &ends[0], &mut findings);
    } else {
        promote::compare(&survey, member, ends.each_ref(), &mut findings);
    }
    assert_eq!(findings.blocks(), !findings.list().is_empty());
    findings.list().into_iter().map(|one| one.kind).collect()
}

#[test]
fn a_planned_switch_needs_equal_ends_at_rest_and_no_open_transaction() {
    use MirrorPhase::{Copying, Failed, Sealed};
    assert_eq!(
        obstacles(Copying, [10, 10], |one| one.is_unverified = true),
        "not-copying"
    );
    for ends in [[10, 10], [10, 11]] {
        assert_eq!(
            obstacles(Copying, ends, |one| one.lacks_marker = true),
            "marker-missing"
        );
    }
    for (phase, unreported) in [(Copying, "not-copying"), (Sealed, "not-held")] {
        assert_eq!(obstacles(phase, [10, 10], |_| {}), "");
        assert_eq!(
            obstacles(phase, [10, 10], |one| one.open_transaction_count = 1),
            "transaction-open"
        );
        assert_eq!(obstacles(phase, [10, 10], |one| one.epoch -= 1), unreported);
        assert_eq!(
            obstacles(phase, [10, 10], |one| one.leader_epoch = -1),
            unreported
        );
    }
    for (phase, ends, expected) in [
        (Copying, [10, 11], "source-moving"),
        (Copying, [11, 11], "copy-behind"),
        (Copying, [9, 9], "copy-ahead"),
        (Copying, [10, -1], "source-end-unknown"),
        (Failed, [10, 10], "partition-failed"),
        (Sealed, [9, 9], "copy-behind"),
        (Sealed, [11, 11], "copy-ahead"),
        (Sealed, [-1, -1], "copy-end-unknown"),
    ] {
        assert_eq!(obstacles(phase, ends, |_| {}), expected);
    }
}

#[test]
fn the_lag_of_a_partition_without_a_leader_is_unknown() {
    let survey = Survey::new(with_topics(1).image, Vec::new());
    let progress = survey
        .topics(&members(&survey.image, NAME))
        .remove(0)
        .progress;
    assert_eq!(
        (
            progress.unknown_count,
            progress.lag_offsets,
            progress.lag_seconds
        ),
        (1, None, None)
    );
}

/// Permission, operation, resource type and name, and a user other than `billing`. A name that ends with `+` is a
/// prefix.
fn acl(text: &&str) -> Acl {
    let words = Vec::from_iter(text.split(' '));
    Acl {
        permission: words[0].parse().unwrap(),
        operation: words[1].parse().unwrap(),
        resource_type: words[2].parse().unwrap(),
        resource_name: words[3].trim_end_matches('+').to_owned(),
        pattern_type: if words[3].ends_with('+') {
            "prefixed"
        } else {
            "literal"
        }
        .parse()
        .unwrap(),
        principal: match words.get(4).copied().unwrap_or("billing") {
            group if group.starts_with("Group:") => group.to_owned(),
            user => format!("User:{user}"),
        },
        host: "*".to_owned(),
    }
}

fn security_change(state: &State, changes: Vec<Change>) -> Command {
    let resources = Batch::new(Actor::controller(), changes)
        .plan(&state.image)
        .resources;
    Command::ChangeSecurity {
        based_on: security_revision(&state.image),
        resources,
    }
}

/// The source has the topics `tN` with these numbers.
fn acl_plan(state: &State, at_source: &[&str], numbers: &[u128]) -> acls::Plan {
    let topics = numbers.iter().map(|number| TopicMetadata {
        name: format!("t{number}"),
        topic_id: topic_id(*number),
        ..TopicMetadata::default()
    });
    let metadata = Metadata {
        topics: topics.collect(),
        ..Metadata::default()
    };
    let listed = at_source.iter().map(acl).collect();
    acls::plan(&state.image, &mirror(), listed, &metadata)
}

fn acl_sync(state: &State, at_source: &[&str]) -> Command {
    security_change(state, acl_plan(state, at_source, &[1, 2]).changes)
}

/// The kinds of findings, apart from that about missing users.
fn acl_findings(plan: acls::Plan) -> String {
    let mut findings = Findings::default();
    acls::report(&Ok(plan), &mut findings);
    let kinds = findings.list().into_iter().map(|one| one.kind);
    kinds.filter(|kind| kind != "users-missing").collect()
}

fn check_acls(state: &mut State, at_source: &[&str], expected: &[&str]) {
    let command = acl_sync(state, at_source);
    apply(state, command);
    let present = std::collections::BTreeSet::from_iter(Acl::all(&state.image.resource_configs));
    assert_eq!(present, expected.iter().map(acl).collect());
}

#[test]
fn acls_for_writing_and_denials_are_copied_but_no_rights_over_the_cluster() {
    let copied = [
        "ALLOW WRITE TOPIC t1",
        "ALLOW ALL TOPIC t+",
        "DENY READ TOPIC *",
        "ALLOW READ GROUP bill+",
        "ALLOW WRITE TRANSACTIONAL_ID x",
        "ALLOW IDEMPOTENT_WRITE CLUSTER kafka-cluster",
    ];
    let others = [
        "ALLOW ALL CLUSTER kafka-cluster",
        "ALLOW READ TOPIC local",
        "ALLOW READ TOPIC u+",
        "ALLOW READ GROUP h",
    ];
    check_acls(
        &mut with_topics(1),
        &[&copied[..], &others].concat(),
        &copied,
    );
}

#[test]
fn any_user_may_be_in_a_group_so_its_denials_come_with_the_groups_rights() {
    for copied in [
        [
            "ALLOW READ TOPIC * Group:staff",
            "DENY READ TOPIC payroll ann",
        ],
        [
            "ALLOW READ TOPIC * ann",
            "DENY READ TOPIC payroll Group:guests",
        ],
        [
            "ALLOW READ TOPIC * Group:staff",
            "DENY READ TOPIC payroll Group:guests",
        ],
    ] {
        check_acls(&mut with_topics(1), &copied, &copied);
    }
}

#[test]
fn a_mirror_removes_only_its_own_acls_and_none_of_a_switched_topic() {
    let mut state = with_topics(2);
    let all @ [local, switched, _] = [
        "ALLOW READ TOPIC t2",
        "ALLOW WRITE TOPIC t1",
        "ALLOW WRITE TOPIC t2",
    ];
    let command = security_change(&state, vec![Change::AddAcl(acl(&local))]);
    apply(&mut state, command);
    check_acls(&mut state, &all, &all);
    stop_first(&mut state, 1);
    check_acls(&mut state, &["DENY WRITE TOPIC t1"], &[local, switched]);
}

#[test]
fn a_copy_that_stands_still_shows_no_lag_of_zero() {
    let mut image = chronik_types::cluster_image::ClusterImage::clone(&with_topics(1).image);
    let (epoch, mut before) = (image.revision, image.clone());
    image.restores.push(chronik_types::cluster_image::Restore {
        backup_revision: epoch,
        revision: epoch + 100,
    });
    let image = std::sync::Arc::new(image);
    let shown = |epoch, contact_age_ms| {
        let report = MirrorPartition {
            raft_group_id: 1,
            phase: MirrorPhase::Copying.into(),
            epoch,
            copied_end_offset: 10,
            source_end_offset: Some(10),
            contact_age_ms: Some(contact_age_ms),
            ..Default::default()
        };
        let topics = Survey::new(image.clone(), vec![report]).topics(&members(&image, NAME));
        let one = &topics[0].partitions[0];
        (one.state.clone(), one.lag_offsets, one.reason.is_some())
    };
    assert_eq!(shown(epoch, 100), ("copying".to_owned(), Some(0), false));
    assert_eq!(shown(epoch, 60_000), ("copying".to_owned(), None, true));
    assert_eq!(shown(epoch + 5, 100), ("failed".to_owned(), None, true));

    // The topic was reversed, and reversed back, after the backup.
    let (topic, mut record) = members(&image, NAME)[0];
    assert_eq!(image.forgotten(&before, topic, None), None);
    (record.epoch, before.revision) = (epoch + 5, epoch + 5);
    before.set_fact(record.fact(topic.topic_id));
    assert!(image.forgotten(&before, topic, None).is_some());
}

fn rules(text: &str) -> Vec<&str> {
    text.split(", ").filter(|one| !one.is_empty()).collect()
}

#[test]
fn acls_are_chosen_by_the_patterns_and_an_allow_brings_every_deny_that_limits_it() {
    for (copied, others) in [
        (
            "ALLOW READ TOPIC t-later+, DENY READ TOPIC t9",
            "DENY READ TOPIC payroll",
        ),
        (
            "ALLOW READ TOPIC *, DENY READ TOPIC payroll, DENY ALL TOPIC pii-+ *, DENY DESCRIBE TOPIC x",
            "DENY WRITE TOPIC payroll, DENY READ TOPIC payroll other, DENY READ GROUP h",
        ),
        (
            "ALLOW ALL TOPIC * *, DENY WRITE TOPIC payroll other",
            "ALLOW READ TOPIC payroll",
        ),
        (
            "ALLOW READ GROUP b+, DENY READ GROUP bank",
            "DENY READ GROUP cash",
        ),
        (
            "ALLOW IDEMPOTENT_WRITE CLUSTER kafka-cluster",
            "DENY DESCRIBE CLUSTER kafka-cluster",
        ),
    ] {
        let at_source = [rules(copied), rules(others)].concat();
        // Also before the first topic exists.
        for count in [0, 2] {
            check_acls(&mut with_topics(count), &at_source, &rules(copied));
        }
    }
    check_acls(
        &mut with_topics(1),
        &["DENY ALL CLUSTER kafka-cluster"],
        &["DENY IDEMPOTENT_WRITE CLUSTER kafka-cluster"],
    );
}

#[test]
fn no_acl_is_removed_while_the_source_has_lost_a_topic() {
    let (mut state, copied) = (
        with_topics(2),
        rules("ALLOW READ TOPIC t+, ALLOW READ GROUP g"),
    );
    check_acls(&mut state, &copied, &copied);
    for numbers in [&[][..], &[1, 3][..]] {
        let plan = acl_plan(&state, &[], numbers);
        assert!(plan.changes.is_empty(), "{plan:?}");
        assert_eq!(acl_findings(plan), "acls-kept");
        assert_eq!(acl_findings(acl_plan(&state, &copied, numbers)), "");
    }
    check_acls(&mut state, &[], &[]);
}

#[test]
fn changes_at_the_source_spare_a_switched_topic_and_its_clients() {
    let moved = "ALLOW WRITE TOPIC t1, ALLOW WRITE TRANSACTIONAL_ID x, ALLOW READ GROUP g";
    let limited = "ALLOW READ TOPIC * other, DENY READ TOPIC t2 other";
    let same = |text| [rules(moved), rules(text)].concat();
    // At the source before and after the switch of t1, and then here.
    for (before, after, expected, findings) in [
        (same(""), same("DENY WRITE TOPIC t1"), same(""), ""),
        (
            same(""),
            same("DENY WRITE TRANSACTIONAL_ID x"),
            same(""),
            "acls-spared",
        ),
        (
            same(""),
            same("DENY WRITE TOPIC *"),
            same("DENY WRITE TOPIC t2"),
            "acls-spared",
        ),
        (same(""), rules(""), same(""), "acls-spared"),
        (same(limited), same(""), same(limited), "acls-spared"),
        (same("ALLOW READ GROUP g other"), same(""), same(""), ""),
        (
            same(""),
            same("ALLOW READ GROUP bill+"),
            same("ALLOW READ GROUP bill+"),
            "",
        ),
        (
            same(""),
            same("ALLOW READ GROUP *, DENY READ GROUP h"),
            same(""),
            "acls-spared",
        ),
        (
            same(""),
            same("ALLOW READ TOPIC * other, DENY READ TOPIC t1 other"),
            same("ALLOW READ TOPIC t2 other"),
            "acls-spared",
        ),
    ] {
        let mut state = with_topics(2);
        check_acls(&mut state, &before, &before);
        stop_first(&mut state, 1);
        check_acls(&mut state, &after, &expected);
        let again = acl_plan(&state, &after, &[2]);
        assert!(again.changes.is_empty(), "{again:?}");
        assert_eq!(acl_findings(again), findings, "{after:?}");
    }
}

#[test]
fn a_copied_acl_is_removed_by_hand_only_if_the_mirror_would_not_add_it_again() {
    let mut state = with_topics(2);
    let all @ [first, second, group] = [
        "ALLOW READ TOPIC t1",
        "ALLOW READ TOPIC t2",
        "ALLOW READ GROUP g",
    ];
    check_acls(&mut state, &all, &all);
    let remove = |state: &State, text: &str| {
        let changes = vec![Change::RemoveAcls(acl(&text).into())];
        let mut plan = Batch::new(Actor::controller(), changes).plan(&state.image);
        plan.results.remove(0).map(|done| done.removed.len())
    };
    assert_eq!(
        acl(&first).copied_by(&state.image.resource_configs),
        Some(NAME)
    );
    let refusal = remove(&state, first).unwrap_err().message;
    assert!(
        refusal.contains("mirror 'east'") && refusal.contains("at the source"),
        "{refusal}"
    );
    let command = security_change(&state, vec![Change::AddAcl(acl(&group))]);
    apply(&mut state, command);
    assert_eq!(remove(&state, group), Ok(1));
    stop_first(&mut state, 1);
    assert_eq!(remove(&state, first), Ok(1));
    assert!(remove(&state, second).is_err());
}
