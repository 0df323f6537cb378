//! Registrations race at three gateways, while gateways and brokers are killed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use chronik_tests::cluster::Cluster;
use chronik_tests::process::InteractiveProcess;
use chronik_tests::serializers::start_producer;
use chronik_tests::subjects::Subjects;
use chronik_tests::wait::{holds, paced, wait_for};
use serde_json::json;

use super::ledger::{Ledger, SUBJECT, schema};
use super::{DEADLINE, SCHEMAS};

pub const GATEWAYS: [&str; 3] = ["gateway-1", "gateway-2", "gateway-3"];
const PAUSE: Duration = Duration::from_millis(200);
/// So many registrations succeed before each kill, and again before the restart.
const BETWEEN_FAULTS: usize = 12;

/// An id, and the field of its schema.
type Registered = (i64, String);

#[derive(Default)]
struct Shared {
    /// The number of the schema that all gateways are asked to register.
    common: AtomicUsize,
    is_over: AtomicBool,
}

/// Writes a record with each acknowledged id.
struct Recorder<'a> {
    ledger: &'a mut Ledger,
    registered: Receiver<Registered>,
    producer: InteractiveProcess,
}

pub fn register_through_kills(cluster: &mut Cluster, ledger: &mut Ledger) {
    let (shared, (sender, registered)) = (Arc::new(Shared::default()), channel());
    let racers = GATEWAYS.map(|gateway| {
        let (url, shared, sender) = (
            cluster.registry_url_of(gateway),
            shared.clone(),
            sender.clone(),
        );
        std::thread::spawn(move || race(gateway, &url, &shared, &sender))
    });
    drop(sender);
    let mut recorder = Recorder {
        ledger,
        registered,
        producer: start_producer(cluster),
    };
    for gateway in GATEWAYS {
        recorder.wait_for_progress();
        let leader = format!("broker-{}", cluster.rest().wait_for_leader(SCHEMAS, 0));
        for victim in [gateway, &leader] {
            cluster.kill_9(victim);
            recorder.wait_for_progress();
        }
        for victim in [&leader, gateway] {
            cluster.start_service(victim);
            cluster.wait_until_ready(victim, DEADLINE);
        }
        cluster.rest().wait_until_healthy(SCHEMAS, DEADLINE);
    }
    recorder.wait_for_progress();
    shared.is_over.store(true, Ordering::Relaxed);
    for racer in racers {
        racer.join().expect("no registration is refused");
    }
    recorder.record();
    let outcomes = recorder.producer.finish(DEADLINE);
    let offsets = (0..outcomes.len()).map(|offset| offset.to_string());
    assert_eq!(outcomes, Vec::from_iter(offsets));
}

impl Recorder<'_> {
    /// Returns how many registrations have succeeded since the last call.
    fn record(&mut self) -> usize {
        let arrived = Vec::from_iter(self.registered.try_iter());
        for (id, field) in &arrived {
            let record = self.ledger.note_with_record(*id, field);
            self.producer.write_input(&format!("{record}\n"));
        }
        arrived.len()
    }

    fn wait_for_progress(&mut self) {
        self.record();
        let mut count = 0;
        wait_for("registrations", DEADLINE, || {
            count += self.record();
            holds(count >= BETWEEN_FAULTS, format!("{count} have succeeded"))
        });
    }
}

/// Registers a schema of its own and a common one in turn. Like a serializer, it retries after an unknown outcome.
fn race(gateway: &str, url: &str, shared: &Arc<Shared>, registered: &Sender<Registered>) {
    let (subjects, line) = (
        Subjects::at(url),
        format!("POST /subjects/{SUBJECT}/versions"),
    );
    let mut successes = 0_usize;
    for _ in paced(0_u64.., PAUSE) {
        // After a failure of the test, only the racers hold the shared state.
        if shared.is_over.load(Ordering::Relaxed) || Arc::strong_count(shared) <= GATEWAYS.len() {
            return;
        }
        let common = shared.common.load(Ordering::Relaxed);
        let field = match successes % 2 {
            0 => format!("common_{common}"),
            _ => format!("{}_{successes}", gateway.replace('-', "_")),
        };
        let body = json!({"schema": schema(&field).to_string()});
        let Ok(response) = subjects.try_ask(&line, Some(&body)) else {
            continue;
        };
        let id = response.body["id"].as_i64();
        let id = id.unwrap_or_else(|| panic!("{gateway} refuses {field}: {response:?}"));
        successes += 1;
        shared.common.fetch_max(successes / 2, Ordering::Relaxed);
        if registered.send((id, field)).is_err() {
            return;
        }
    }
}
