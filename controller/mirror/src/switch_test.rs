//! Tests of what a switch is responsible for, and of what a reversal does to a mirror that exists.

use chronik_kafka_client::{PartitionMetadata, SourceMetadata, TopicMetadata};
use chronik_types::mirror::MirrorDefinition;

use crate::findings::MirrorFindings;
use crate::findings::MirrorSeverity::{Blocker, Delay, Warning};
use crate::mirror_test::{NAME, mirror, with_topics};
use crate::patterns::NamePatterns;
use crate::{promote, reverse, stop, topics};

fn list(text: &str) -> Vec<String> {
    text.split(' ').map(str::to_owned).collect()
}

/// Each topic with its number of partitions.
fn source(topics: &[(&str, usize)]) -> SourceMetadata {
    let topics = topics.iter().map(|(name, count)| TopicMetadata {
        name: (*name).to_owned(),
        partitions: vec![PartitionMetadata::default(); *count],
        ..TopicMetadata::default()
    });
    SourceMetadata {
        topics: topics.collect(),
        ..SourceMetadata::default()
    }
}

fn subjects(findings: &MirrorFindings) -> Vec<String> {
    let listed = findings.to_list().into_iter();
    listed.flat_map(|one| one.subjects).collect()
}

#[test]
fn a_switch_waits_for_new_topics_and_partitions_and_the_last_one_for_all_of_them() {
    let image = with_topics(2).image;
    for (chosen, expected) in [
        ("*", vec!["t2", "t3"]),
        ("t1 t2", vec!["t2", "t3"]),
        ("t2", vec!["t2"]),
        ("t1", vec![]),
    ] {
        let mut metadata = source(&[("t1", 1), ("t2", 2), ("t3", 1)]);
        let mut findings = MirrorFindings::default();
        stop::retain_switched_topics(
            &image,
            NAME,
            &NamePatterns::new(&list(chosen)),
            &mut metadata,
        );
        promote::report_missing_topics(&image, NAME, &metadata, &mut findings);
        assert_eq!(subjects(&findings), expected, "{chosen}");
        assert_eq!(findings.blocks_switch(), !expected.is_empty());
    }
}

#[test]
fn a_source_in_use_is_ready_unless_something_would_be_left_behind() {
    for (severity, kind, expected) in [
        (Blocker, "transaction-open", "ready"),
        (Delay, "topic-not-copied", "pending"),
        (Blocker, "topic-exists", "blocked"),
        (Blocker, "group-ahead", "blocked"),
    ] {
        let mut findings = MirrorFindings::default();
        findings.add(Blocker, "source-moving", "", "t1-0");
        findings.add(severity, kind, "", "t1");
        assert_eq!(
            promote::readiness_while_in_use(findings).outcome,
            expected,
            "{kind}"
        );
    }
}

#[test]
fn a_mirror_keeps_its_settings_through_a_reversal() {
    let present = MirrorDefinition {
        replication_factor: Some(5),
        ..mirror()
    };
    let requested = MirrorDefinition {
        name: NAME.to_owned(),
        source: list("c:3"),
        source_cluster_id: present.source_cluster_id.clone(),
        topics: list("t1 t2* u"),
        ..MirrorDefinition::default()
    };
    let expected = MirrorDefinition {
        source: list("c:3"),
        topics: list("t* u"),
        ..present.clone()
    };
    assert_eq!(
        reverse::merge_with_existing(present.clone(), requested.clone()),
        expected
    );

    // The other cluster's mirror may still copy the other topics, and the ACLs.
    let stopped = MirrorDefinition {
        is_stopped: true,
        ..present
    };
    let expected = MirrorDefinition {
        topics: requested.topics.clone(),
        copies_acls: false,
        ..expected
    };
    assert_eq!(reverse::merge_with_existing(stopped, requested), expected);
}

#[test]
fn a_raised_warning_blocks_and_keeps_its_groups() {
    let mut findings = MirrorFindings::default();
    findings.add(Warning, "group-behind", "behind", "f");
    findings.escalate_to_blocker(stop::GROUP_AHEAD, "skips");
    assert!(!findings.blocks_switch());
    findings.add(Warning, stop::GROUP_AHEAD, "ahead", "g");
    findings.escalate_to_blocker(stop::GROUP_AHEAD, "skips");
    assert!(findings.has_severity(Blocker));
    assert_eq!(subjects(&findings), ["g", "f"]);
}

#[test]
fn a_failover_says_that_a_group_that_is_ahead_may_skip_records() {
    for severity in [Warning, Blocker] {
        let (mut of_sync, mut plan) = (MirrorFindings::default(), MirrorFindings::default());
        of_sync.add(severity, "group-ahead", "ahead", "g");
        stop::add_sync_findings(&of_sync.to_list(), &mut plan);
        assert!(plan.to_list()[0].message.contains("may skip records") && !plan.blocks_switch());
        assert_eq!(subjects(&plan), ["g"]);
    }
}

#[test]
fn a_pattern_that_matches_nothing_is_named() {
    let mirror = MirrorDefinition {
        topics: list("t1 orders paymnets or* x*"),
        ..mirror()
    };
    let (image, mut findings) = (with_topics(1).image, MirrorFindings::default());
    topics::report_unmatched_patterns(&image, &mirror, &source(&[("orders", 1)]), &mut findings);
    assert_eq!(subjects(&findings), ["paymnets", "x*"]);
}
