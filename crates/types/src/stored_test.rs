//! Facts keep their stored form, and damage to them is an error.

use super::*;
use crate::resource_configs::ResourceKind as Kind;

const ID: &str = "00000000-0000-0000-0000-00000000000a";

fn resource(kind: Kind, name: &str, configs: &[(&str, &str)]) -> ResourceEntry {
    let text = |text: &str| text.replace("ID", ID);
    ResourceEntry {
        kind,
        name: text(name),
        configs: ConfigValues::from_iter(
            configs.iter().map(|(key, value)| (text(key), text(value))),
        ),
    }
}

/// One of each fact, by kind and name.
fn stored() -> Vec<ResourceEntry> {
    let cluster = |name: &str, value: &str| resource(Kind::Cluster, name, &[("value", value)]);
    let mirror = [
        ("acls", "true"),
        ("bytes-per-second", "5"),
        ("config.retention.ms", ""),
        ("credentials", "reader"),
        ("exclude-groups", "h"),
        ("exclude-topics", "u"),
        ("groups", "billing, eu*"),
        ("replication-factor", "3"),
        ("source", "a:1\nb:2"),
        ("source-cluster-id", "other"),
        ("stopped", "false"),
        ("topics", "t*"),
    ];
    let past = [("folder/2/ID", "8"), ("recovery", "bucket 1 37 7")];
    vec![
        resource(Kind::DeletedTopic, "ID", &[("topic", "t")]),
        resource(Kind::Broker, "1", &[("log.retention.ms", "5")]),
        cluster("balancer", "heal"),
        cluster("balancer-excludes/ID", "true"),
        resource(
            Kind::Cluster,
            "changed-controllers",
            &[("10", ""), ("2", "")],
        ),
        cluster("changed/broker//log.retention.ms", "13"),
        cluster("changed/topic/ID/retention.ms", "14"),
        cluster("changed/voters/4", "15"),
        cluster("decided-group/a/b", "12"),
        cluster("decided/ID", "11"),
        cluster("deleted-schemas-topic", "false"),
        cluster("deletions-paused", "9"),
        cluster("founding", "ID"),
        cluster("ip/broker 1", "192.0.2.1"),
        cluster("ip/controller 1", "2001:db8::1"),
        cluster("leadership/7", "ID"),
        cluster("level", "5"),
        cluster("restoring-offsets/3", "37"),
        cluster("security-revision", "33"),
        resource(
            Kind::DeletedGroups,
            "00000000000000000005",
            &[("value", "7")],
        ),
        resource(Kind::Partition, "10", &past[..1]),
        resource(Kind::Partition, "4", &past),
        resource(Kind::Partition, "5", &[past[1], ("recovery-end", "90")]),
        resource(Kind::Mirror, "east", &mirror),
        resource(Kind::MirrorTopic, "ID", &[("value", "east ID held 52")]),
    ]
}

#[test]
fn every_fact_is_read_and_written_in_its_stored_form() {
    let mut image = ClusterImage::default();
    image.apply(ImageChange::from_stored(stored()).unwrap());
    assert_eq!(image.stored_resources(), stored());
    assert_eq!(image.resource_configs.all(), stored()[1..2]);

    assert_eq!(image.level(), ClusterLevel(5));
    assert_eq!(image.deletion_pause_revision(), Some(9));
    let deleted = [4, 5, 6, 7].map(|id| image.is_raft_group_deleted(RaftGroupId(id)));
    assert_eq!(deleted, [false, true, true, false]);
    let recovery = image.last_recovery(RaftGroupId(4)).unwrap();
    assert_eq!(recovery.source, RecoverySource::Bucket);
    assert_eq!(recovery.first_voter.incarnation, 37);
    let ends = [4, 5].map(|id| image.last_recovery(RaftGroupId(id)).unwrap().end_offset);
    assert_eq!(ends, [None, Some(90)]);
    assert_eq!(image.last_recovery(RaftGroupId(10)), None);
    assert_eq!(image.mirror("east").unwrap().source, ["a:1", "b:2"]);
    assert_eq!(
        image.write_blocking_mirror(TopicId(ID.parse().unwrap())),
        Some("east")
    );
}

#[test]
fn damage_is_an_error_that_names_the_resource() {
    let mirror = |key: &str, value: &str| {
        resource(
            Kind::Mirror,
            "east",
            &[("acls", "true"), ("stopped", "true"), (key, value)],
        )
    };
    let mut damaged = vec![
        resource(Kind::Cluster, "deletions-paused", &[("value", "9x")]),
        resource(Kind::Cluster, "deletions-pause", &[("value", "9")]),
        resource(Kind::Cluster, "level", &[("value", "")]),
        resource(Kind::Cluster, "level", &[]),
        resource(Kind::Cluster, "ip/brokes 1", &[("value", "192.0.2.1")]),
        resource(Kind::DeletedTopic, "a", &[("topic", "t")]),
        resource(
            Kind::DeletedGroups,
            "00000000000000000005",
            &[("value", "-")],
        ),
        resource(Kind::Partition, "4", &[("recovery", "bucket 1 37")]),
        resource(Kind::Partition, "4", &[("recovery-end", "90")]),
        resource(Kind::Partition, "4", &[("folder/2/x", "8")]),
        resource(Kind::MirrorTopic, "ID", &[("value", "east ID helt 52")]),
        resource(Kind::Mirror, "east", &[("acls", "true")]),
        mirror("stopped", "trud"),
        mirror("bytes-per-second", "5x"),
    ];
    for mut one in stored().into_iter().filter(|one| one.kind.is_fact()) {
        one.configs.insert("unknown".to_owned(), "1".to_owned());
        damaged.push(one);
    }
    for one in damaged {
        let error = ImageChange::from_stored(vec![one.clone()]).unwrap_err();
        assert!(error.to_string().contains(&one.name), "{error}");
        assert_eq!(error, UnreadableResource(one));
    }
    assert!(
        ClusterLevel::from_resources(&[resource(Kind::Cluster, "level", &[("value", "x")])])
            .is_err()
    );
    assert!(MirrorDefinition::from_configs("east", mirror("stopped", "trud").configs).is_err());
}

#[test]
fn a_resource_without_configs_removes_its_fact() {
    let mut image = ClusterImage::default();
    image.apply(ImageChange::from_stored(stored()).unwrap());
    for one in stored().into_iter().filter(|one| one.kind.is_fact()) {
        if let Ok(removal) = ClusterFact::try_from(ResourceEntry::tombstone(one.kind, one.name)) {
            assert!(!image.facts.contains(&removal), "{removal:?}");
            image.set_fact(removal);
        }
    }
    let left = image.facts.to_list().into_iter();
    assert_eq!(
        Vec::from_iter(left.map(|fact| fact.to_resource().name.replace(ID, "ID"))),
        [
            "level",
            "founding",
            "security-revision",
            "balancer",
            "decided/ID",
            "decided-group/a/b",
            "deleted-schemas-topic"
        ]
    );
}
