//! Consumer groups: members at different gateways share the partitions, and commits survive failures.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::process::InteractiveProcess;
use chronik_tests::tools::{franz_go, python, run, run_franz_go, words};
use chronik_tests::wait::{holds, wait_for};
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(60);

/// A member of a group, and what it has seen so far.
struct Member {
    process: InteractiveProcess,
    assigned: BTreeSet<i32>,
    /// Partition and offset of every record received, duplicates included.
    records: Vec<(i32, i64)>,
}

impl Member {
    fn join(cluster: &Cluster, name: &str, bootstrap: &str, topic: &str) -> Self {
        let arguments = ["-topic", topic, "-group", "readers", "-timeout", "5m"];
        let mut command = franz_go("group", bootstrap, &arguments);
        let process =
            InteractiveProcess::spawn(name, &mut command, &cluster.file(&format!("{name}.log")));
        Self {
            process,
            assigned: BTreeSet::new(),
            records: Vec::new(),
        }
    }

    fn take(&mut self, line: &str) {
        let mut words = line.split(' ');
        match words.next() {
            Some("assigned") => {
                let list = words.next().unwrap_or_default();
                self.assigned = list.split(',').filter_map(|id| id.parse().ok()).collect();
            }
            Some("record") => self.records.push(record(line)),
            _ => panic!("a bad line: {line}"),
        }
    }

    fn look(&mut self) {
        for line in self.process.lines_so_far() {
            self.take(&line);
        }
    }

    fn wait_for_records(&mut self, what: &str, count: usize) {
        wait_for(what, DEADLINE, || {
            self.look();
            let seen = self.records.len();
            holds(seen >= count, format!("{seen} of {count}"))
        });
    }

    fn leave(mut self) -> Vec<(i32, i64)> {
        self.look();
        let lines = self.process.finish(DEADLINE);
        let last = lines.iter().filter(|line| line.starts_with("record"));
        self.records.extend(last.map(|line| record(line)));
        self.records
    }
}

/// Partition and offset in a line `record PARTITION OFFSET`.
fn record(line: &str) -> (i32, i64) {
    let mut numbers = line.split(' ').skip(1);
    let partition = numbers.next().and_then(|word| word.parse().ok());
    let offset = numbers.next().and_then(|word| word.parse().ok());
    let record = partition.zip(offset);
    record.unwrap_or_else(|| panic!("a bad line: {line}"))
}

fn wait_for_sharing(members: &mut [Member], partitions: i32) {
    wait_for("the members to share all partitions", DEADLINE, || {
        let mut all = BTreeSet::new();
        let mut count = 0;
        for member in members.iter_mut() {
            member.look();
            holds(!member.assigned.is_empty(), "a member has none")?;
            count += member.assigned.len();
            all.extend(member.assigned.iter().copied());
        }
        let expected: BTreeSet<i32> = (0..partitions).collect();
        let seen: Vec<_> = members.iter().map(|member| &member.assigned).collect();
        holds(
            all == expected && count == expected.len(),
            format!("{seen:?}"),
        )
    });
}

fn produce(cluster: &Cluster, topic: &str, partitions: u32, records: usize) {
    let line = format!("-topic {topic} -partitions {partitions} -records {records}");
    let output = run_franz_go("produce", &cluster.bootstrap(), &words(&line), DEADLINE);
    assert!(output.contains("\"unknown\":0"), "{output}");
}

/// How often each record was seen, over all members.
fn counts(records: impl IntoIterator<Item = (i32, i64)>) -> BTreeMap<(i32, i64), usize> {
    let mut counts = BTreeMap::new();
    for record in records {
        *counts.entry(record).or_default() += 1;
    }
    counts
}

#[test]
fn members_at_different_gateways_share_the_partitions_and_resume_after_a_restart() {
    let options = Options {
        gateways: 2,
        ..Options::one_controller()
    };
    let mut cluster = Cluster::start_with("groups", options);
    cluster.rest().create_topic("work", 6, 3, json!({}));
    let first = cluster.service("gateway-1").kafka.join(",");
    let second = cluster.service("gateway-2").kafka.join(",");
    assert_ne!(first, second);

    let mut members = vec![
        Member::join(&cluster, "member-1", &first, "work"),
        Member::join(&cluster, "member-2", &second, "work"),
    ];
    wait_for_sharing(&mut members, 6);
    assert!(members.iter().all(|member| member.assigned.len() == 3));
    produce(&cluster, "work", 6, 6000);
    wait_for("every record to be delivered", DEADLINE, || {
        members.iter_mut().for_each(Member::look);
        let seen: usize = members.iter().map(|member| member.records.len()).sum();
        holds(seen >= 6000, format!("{seen} of 6000"))
    });
    let delivered = counts(members.iter().flat_map(|member| member.records.clone()));
    assert_eq!(delivered.len(), 6000);
    assert!(
        delivered.values().all(|count| *count == 1),
        "records were delivered twice"
    );
    for member in &members {
        assert!(
            member
                .records
                .iter()
                .all(|(partition, _)| member.assigned.contains(partition)),
            "a member got records of a partition that is not its own"
        );
    }

    // After one leaves, the other takes over all partitions, and gets no committed record again.
    let leaver = members.remove(0);
    leaver.leave();
    wait_for_sharing(&mut members, 6);
    members.remove(0).leave();

    // Commits are replicated: after a kill of all processes, a new member starts where they ended.
    cluster.kill_9_everything();
    cluster.launch();
    produce(&cluster, "work", 6, 600);
    let mut reader = Member::join(&cluster, "member-3", &cluster.bootstrap(), "work");
    reader.wait_for_records("the new records to be delivered", 600);
    let resumed = counts(reader.leave());
    assert_eq!(resumed.len(), 600);
    assert!(
        resumed.keys().all(|record| !delivered.contains_key(record)),
        "a committed record was delivered again"
    );
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn a_killed_member_is_replaced_after_its_session_timeout() {
    let mut cluster = Cluster::start_with("group-kill", Options::one_controller());
    cluster.rest().create_topic("work", 4, 3, json!({}));
    let bootstrap = cluster.bootstrap();
    let mut members = vec![
        Member::join(&cluster, "member-1", &bootstrap, "work"),
        Member::join(&cluster, "member-2", &bootstrap, "work"),
    ];
    wait_for_sharing(&mut members, 4);
    // Dropping a member kills it, so it does not leave the group.
    drop(members.remove(0));
    wait_for_sharing(&mut members, 4);
    members.remove(0).leave();
    static_members_that_return_with_a_further_topic_get_its_partitions(&cluster);
    cluster.assert_sound();
    cluster.stop();
}

fn static_members_that_return_with_a_further_topic_get_its_partitions(cluster: &Cluster) {
    for topic in ["old", "new"] {
        cluster.rest().create_topic(topic, 2, 3, json!({}));
    }
    let bootstrap = cluster.bootstrap();
    let arguments = [bootstrap.as_str(), "static", "old", "new"];
    let finished = run(&mut python("static_members.py", &arguments), "", DEADLINE);
    assert_eq!(
        finished.output_of_success("static_members.py"),
        "old old\nnew,new,old old\nnew,old new,old\n"
    );
}

#[test]
fn a_group_survives_the_loss_of_its_coordinator() {
    let mut cluster = Cluster::start_with("group-coordinator", Options::one_controller());
    let rest = cluster.rest();
    rest.create_topic("work", 6, 3, json!({}));
    produce(&cluster, "work", 6, 600);
    let mut member = Member::join(&cluster, "member-1", &cluster.bootstrap(), "work");
    member.wait_for_records("the first records", 600);
    // One of the brokers is the group's coordinator, so restart each of them.
    for broker in ["broker-1", "broker-2", "broker-3"] {
        cluster.crash_and_restart(broker, DEADLINE);
        rest.wait_until_healthy("work", DEADLINE);
        rest.wait_until_healthy("__consumer_offsets", DEADLINE);
    }
    produce(&cluster, "work", 6, 600);
    wait_for("the later records", DEADLINE, || {
        member.look();
        let seen = counts(member.records.iter().copied()).len();
        holds(seen >= 1200, format!("{seen} of 1200"))
    });
    member.leave();
    cluster.assert_no_panic();
    cluster.stop();
}
