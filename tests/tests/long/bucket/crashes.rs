//! Kills or deposes the leader at each step of an upload: no gap and no duplicate may remain.

use chronik_tests::s3::relay::HoldPoint::{AfterServer, BeforeServer};
use chronik_tests::s3::relay::Request;

use super::*;

const TOPIC: &str = "steps";
const STEP: u64 = 100;
/// Records for an upload in parts.
const LARGE: u64 = 18_000;

type Step = fn(&Request) -> bool;

const SEGMENT: Step = |request| request.is("PUT", ".log");
const MANIFEST: Step = |request| request.is("PUT", "manifest.json");

#[test]
fn a_leader_is_killed_at_every_step_of_an_upload() {
    let mut tiered = TieredCluster::start("tier-crashes", &[]);
    tiered.create(TOPIC, json!({}));
    let mut end = 0;
    // Azure's parts have no numbers, so there it is the request after them.
    let second_part: Step =
        |request| request.is("PUT", "partNumber=2") || request.is("PUT", "comp=blocklist");
    let index: Step = |request| request.is("PUT", ".index.json");
    let steps = [
        (BeforeServer, SEGMENT, STEP),
        (AfterServer, SEGMENT, STEP),
        (BeforeServer, MANIFEST, STEP),
        (AfterServer, MANIFEST, STEP),
        (BeforeServer, second_part, LARGE),
        (BeforeServer, index, LARGE),
    ];
    for (moment, step, records) in steps {
        // So that the records are one segment, and no cleaning writes the manifest.
        tiered.alter(TOPIC, "--delete segment.ms");
        write(&tiered.cluster, TOPIC, end, records);
        end += records;
        let arrival = tiered.relay.hold(moment, step);
        tiered.alter(TOPIC, "--set segment.ms=1");
        let (held, leader) = (arrival(), tiered.leader(TOPIC));
        tiered.cluster.kill_9(&leader);
        tiered.wait_until_only_in_bucket(TOPIC, end);
        // The request reaches the server after those of the next leader.
        held.release();
        tiered.cluster.start_service(&leader);
        tiered.wait_for_preferred_leader(TOPIC);
        tiered.assert_whole(TOPIC, end);
    }

    // The manifest no longer names the objects, but they are still there.
    let arrival = tiered.relay.hold(AfterServer, MANIFEST);
    tiered.alter(TOPIC, "--set retention.ms=1");
    let (_held, leader) = (arrival(), tiered.leader(TOPIC));
    tiered.cluster.kill_9(&leader);
    wait_for("the next leader to delete them", DEADLINE, || {
        let keys = tiered.s3.keys(&tiered.prefix(TOPIC));
        holds(keys.len() == 1, keys.join(", "))
    });
    tiered.cluster.start_service(&leader);
    tiered.wait_for_preferred_leader(TOPIC);
    two_leaders_upload_at_once(&tiered);
    tiered.stop();
}

fn two_leaders_upload_at_once(tiered: &TieredCluster) {
    tiered.create("two", json!({"segment.ms": "100"}));
    tiered.fill("two", 0, STEP);
    let arrival = tiered.relay.hold(BeforeServer, MANIFEST);
    write(&tiered.cluster, "two", STEP, STEP);
    let held = arrival();
    let deposed = &tiered.cluster.service(&tiered.leader("two")).process;
    deposed.signal(libc::SIGSTOP);
    tiered.fill("two", 2 * STEP, 3 * STEP);
    let response = held.release();
    assert!(response.starts_with("HTTP/1.1 412"), "{response}");
    deposed.signal(libc::SIGCONT);
    tiered.cluster.rest().wait_until_healthy("two", DEADLINE);
    tiered.assert_whole("two", 3 * STEP);
}
