//! Hosts and sites that vanish without closing their connections, and machines that are only busy. Site N has
//! controller N and broker N.

use std::ops::Range;
use std::time::Duration;

use chronik_tests::checker::fleet::{Fleet, Shape};
use chronik_tests::checker::network::{Effect, Rule};
use chronik_tests::figures::{DurationSummary, report, watch};
use chronik_tests::ledger::{RunningProducer, verify};
use chronik_tests::probe::{self, Ack, now};
use chronik_tests::process::InteractiveProcess;
use chronik_tests::tools::{kcat, run_ok, words};
use chronik_tests::wait::{holds, measure_over, wait_for};
use reqwest::Method;
use serde_json::{Value, json};
use tempfile::TempDir;

const DEADLINE: Duration = Duration::from_secs(120);
const PARTITIONS: usize = 6;
/// Numbers of faults.
const DISTANCE: usize = 0;
const LOSS: usize = 1;

/// A cluster of three sites, with a probe of each partition and a verified producer.
struct Sites {
    probe: InteractiveProcess,
    producer: RunningProducer,
    bootstrap: String,
    fleet: Fleet,
    folder: TempDir,
}

impl Sites {
    /// Three hosts next to each other, and a gateway on a fourth.
    fn near() -> Self {
        let shape = Shape {
            brokers: 3,
            gateways: 1,
            ..Shape::default()
        };
        Self::start(&shape, Vec::new(), json!({"min.insync.replicas": "2"}))
    }

    /// Each site has a gateway. Clients are in site 1, and leaders in site 3, or else in site 2.
    fn apart(round_trip_ms: u64) -> Self {
        let setting = "CHRONIK_BROKER_REPLICATION__ROUND_TRIP_MS".to_owned();
        let shape = Shape {
            brokers: 3,
            gateways: 3,
            has_sites: true,
            broker_environment: vec![(setting, round_trip_ms.to_string())],
            ..Shape::default()
        };
        let delay = Effect::Delay(Duration::from_millis(round_trip_ms / 2));
        let rules = [(1, 2), (1, 3), (2, 3)].map(|(a, b)| between(&site(a), &site(b), delay));
        Self::start(
            &shape,
            rules.concat(),
            json!({"min.insync.replicas": "2", "leader.racks": "site-3,site-2"}),
        )
    }

    fn start(shape: &Shape, distance: Vec<Rule>, configs: Value) -> Self {
        let mut folder = TempDir::with_prefix("chronik-test-sites-").expect("a temporary folder");
        folder.disable_cleanup(true);
        eprintln!("files in {}", folder.path().display());
        let fleet = Fleet::start(folder.path(), shape);
        fleet.network().impose(DISTANCE, distance);
        for topic in ["probed", "verified"] {
            fleet
                .rest()
                .create_topic(topic, PARTITIONS as u32, 3, configs.clone());
            fleet.rest().wait_until_healthy(topic, DEADLINE);
        }
        let bootstrap = Vec::from_iter(fleet.bootstrap().split(',').take(3)).join(",");
        let arguments = format!(
            "-partitions {PARTITIONS} -records 3000000 -until-told -rate 1000 -timeout 10m"
        );
        Self {
            probe: probe::start_at(&bootstrap, folder.path(), "probed", PARTITIONS),
            producer: RunningProducer::start_at(
                &bootstrap,
                folder.path(),
                "verified",
                &words(&arguments),
            ),
            bootstrap,
            fleet,
            folder,
        }
    }

    /// Waits until all is healthy and the preferred replicas lead. Returns each partition's leader and its epoch.
    fn settle(&self) -> Vec<(Option<i64>, i64)> {
        wait_for("the cluster to settle", DEADLINE, || {
            let health = self.fleet.rest().get("/v1/cluster/health")?;
            holds(health["healthy"] == true, health.to_string())?;
            let partitions = self.fleet.rest().partitions("probed")?;
            let are_preferred = partitions
                .iter()
                .all(|one| one.leader == one.replicas.first().copied());
            holds(are_preferred, format!("{partitions:?}"))?;
            Ok::<_, String>(
                partitions
                    .iter()
                    .map(|one| (one.leader, one.leader_epoch))
                    .collect(),
            )
        })
    }

    fn wait_until_led_by(&self, broker: i64) {
        wait_for(&format!("broker {broker} to lead"), DEADLINE, || {
            let partitions = self.fleet.rest().partitions("probed")?;
            let leads = partitions.iter().all(|one| one.leader == Some(broker));
            holds(leads, format!("{partitions:?}"))
        });
    }

    /// Returns the longest write until each partition has acknowledged one that began well after the cut. The cut
    /// stays.
    fn pause_after(&self, cut: Vec<Rule>) -> Duration {
        // Includes the fencing of brokers, and the closing of silent connections.
        const WATCHED: Duration = Duration::from_secs(8);
        self.probe.lines_so_far();
        let end = now() + WATCHED.as_nanos();
        self.fleet.network().impose(LOSS, cut);
        let (mut longest, mut done) = (Duration::ZERO, [false; PARTITIONS]);
        self.probe
            .wait_for_line("acks of all partitions", DEADLINE, |line| {
                let ack = Ack::parse(line)?;
                longest = longest.max(ack.took());
                done[ack.partition] |= ack.began >= end;
                (!done.contains(&false)).then_some(longest)
            })
    }

    /// Checks that every record was acknowledged, and is there once and in order.
    fn finish(mut self) {
        self.probe.finish(DEADLINE);
        let produced = self.producer.finish(DEADLINE);
        produced.assert_at_least_acked(1_000);
        let verdict = verify(&self.bootstrap, "verified", &produced.ledger);
        assert_eq!(verdict["acked"], produced.acked);
        assert_eq!(self.fleet.crashes(), [""; 0]);
        self.folder.disable_cleanup(false);
    }
}

fn site(number: u64) -> [String; 3] {
    ["controller", "broker", "gateway"].map(|role| format!("{role}-{number}"))
}

fn between(these: &[String], those: &[String], effect: Effect) -> Vec<Rule> {
    let pairs = these
        .iter()
        .flat_map(|a| those.iter().flat_map(move |b| [(a, b), (b, a)]));
    pairs
        .map(|(from, to)| Rule {
            from: from.clone(),
            to: to.clone(),
            effect,
        })
        .collect()
}

fn vanished(services: &[String]) -> Vec<Rule> {
    between(services, &["*".to_owned()], Effect::Cut)
}

#[test]
fn writes_continue_when_a_host_vanishes() {
    // Of `site`: the broker, or the controller too.
    const CASES: [(&str, Range<usize>); 2] = [
        ("a broker", 1..2),
        ("a broker and the leading controller", 0..2),
    ];
    let sites = Sites::near();
    for (what, services) in CASES {
        let round = |_| {
            sites.settle();
            let host = site(sites.fleet.rest().controller_leader(DEADLINE));
            let pause = sites.pause_after(vanished(&host[services.clone()]));
            sites.fleet.network().lift(LOSS);
            pause
        };
        let spread = DurationSummary::of((0..3).map(round).collect());
        report(&format!(
            "longest write after {what} vanished, 3 rounds: {spread}"
        ));
        watch(what, spread.max.as_secs_f64(), 1.5);
    }
    sites.finish();
}

#[test]
fn a_broker_that_stalls_again_and_again_keeps_its_partitions() {
    let mut sites = Sites::near();
    let before = sites.settle();
    // The last stalls are longer than `replication.peer-silence-ms`.
    for stall_ms in [300, 500, 700, 900, 1200, 1200, 1200] {
        sites.fleet.pause(LOSS, "broker-1");
        measure_over(Duration::from_millis(stall_ms));
        sites.fleet.lift(LOSS);
        sites.producer.wait_until_acked_more(2_000, DEADLINE);
    }
    assert_eq!(sites.settle(), before);
    sites.finish();
}

fn lose_a_site(round_trip_ms: u64) {
    let sites = Sites::apart(round_trip_ms);
    let listed = run_ok(&mut kcat(&["-L", "-b", &sites.bootstrap]), "", DEADLINE);
    let is_listed = |address| listed.contains(&format!(" at {address}"));
    assert!(sites.bootstrap.split(',').all(is_listed), "{listed}");
    let cuts = [
        (
            "the link between the leaders' site and another",
            between(&site(2), &site(3), Effect::Cut),
        ),
        ("the leaders' site", vanished(&site(3))),
    ];
    for (what, cut) in cuts {
        sites.fleet.network().lift(LOSS);
        let leaders = sites.settle();
        assert!(
            leaders.iter().all(|(leader, _)| *leader == Some(3)),
            "{leaders:?}"
        );
        let pause = sites.pause_after(cut);
        report(&format!(
            "sites {round_trip_ms} ms apart lose {what}: longest write {pause:.2?}"
        ));
        watch(what, pause.as_secs_f64(), 5.0);
    }
    sites.wait_until_led_by(2);
    // Site 1 seldom wins the election, so a drain makes it lead. It must hand over to the better site afterwards.
    for (method, body, leader) in [
        (Method::POST, Some(&json!({})), 1),
        (Method::DELETE, None, 2),
    ] {
        let response = sites.fleet.rest().ask(method, "/v1/brokers/2/drain", body);
        assert_eq!(response.expect("a controller answers").status, 200);
        sites.wait_until_led_by(leader);
    }
    // While the site is gone.
    sites.finish();
}

#[test]
fn three_sites_30_ms_apart_lose_one() {
    lose_a_site(30);
}

#[test]
fn three_sites_100_ms_apart_lose_one() {
    lose_a_site(100);
}
