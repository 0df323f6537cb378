//! A leader that is paused while a producer writes its first records: later records must not overtake an unanswered one
//! through the next leader.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::kcat::Kcat;
use chronik_tests::process::InteractiveProcess;
use chronik_tests::tools::python;
use chronik_tests::wait::{holds, wait_for};
use chronik_tests::wire::{RawConnection, RawResponse, crc32c, request_header};
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(120);
/// The topic of the producers that send raw requests.
const RAW: &str = "raw";
const NONE: i16 = 0;

/// The leader of a topic's only partition, as the gateway reports it to clients.
fn advertised_leader(bootstrap: &str, topic: &str) -> Result<i64, String> {
    let list = Kcat::at(bootstrap, topic, DEADLINE).metadata()?;
    let leader = &list["topics"][0]["partitions"][0]["leader"];
    leader.as_i64().ok_or_else(|| list.to_string())
}

/// An idempotent producer that sends raw requests on one connection, and reads the responses only when asked to.
struct RawProducer {
    connection: RawConnection,
    /// The producer id and epoch, as they are sent.
    identity: Vec<u8>,
    /// The value of its first record. The second has the next letter.
    letter: u8,
}

impl RawProducer {
    fn open(address: &str, letter: u8) -> Self {
        let mut connection = RawConnection::open(address);
        // InitProducerId, without a transactional id.
        let mut request = request_header(22, 0, 1, false);
        request.extend((-1i16).to_be_bytes());
        request.extend(60_000i32.to_be_bytes());
        let identity = wait_for("a producer id", DEADLINE, || {
            connection.send_frame(&request);
            match connection.read_response("InitProducerId") {
                RawResponse::Frame(response) if response[8..10] == [0, 0] => {
                    Ok(response[10..20].to_vec())
                }
                other => Err(format!("{other:?}")),
            }
        });
        Self {
            connection,
            identity,
            letter,
        }
    }

    /// Sends a batch of one record with acks=all. The gateway may have closed the connection.
    fn send(&mut self, sequence: u8) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let now_ms = now.expect("the clock is right").as_millis() as i64;
        // The part that the checksum covers: attributes and last offset delta first.
        let mut covered = vec![0u8; 6];
        covered.extend([now_ms.to_be_bytes(); 2].concat());
        covered.extend(&self.identity);
        covered.extend(i32::from(sequence).to_be_bytes());
        covered.extend(1i32.to_be_bytes());
        // Seven bytes: no attributes, deltas or key, a value of one byte, no headers.
        covered.extend([14, 0, 0, 0, 1, 2, self.letter + sequence, 0]);
        let mut batch = 0i64.to_be_bytes().to_vec();
        batch.extend((covered.len() as i32 + 9).to_be_bytes());
        batch.extend((-1i32).to_be_bytes());
        batch.push(2);
        batch.extend(crc32c(&covered).to_be_bytes());
        batch.extend(covered);

        let mut request = request_header(0, 6, i32::from(sequence), false);
        // No transactional id, and acks=all.
        request.extend([0xff; 4]);
        // The timeout is shorter than the connection waits for a response.
        request.extend(8000i32.to_be_bytes());
        request.extend(1i32.to_be_bytes());
        request.extend((RAW.len() as i16).to_be_bytes());
        request.extend(RAW.as_bytes());
        request.extend(1i32.to_be_bytes());
        request.extend(0i32.to_be_bytes());
        request.extend((batch.len() as i32).to_be_bytes());
        request.extend(batch);
        self.connection.send_frame(&request);
    }

    /// The error code of the next response; `None` if the connection is closed.
    fn outcome(&mut self) -> Option<i16> {
        let RawResponse::Frame(response) = self.connection.read_response("a produce request")
        else {
            return None;
        };
        // After the correlation id, one topic and its name, one partition and its number.
        let at = 4 + 4 + 2 + RAW.len() + 4 + 4;
        Some(i16::from_be_bytes([response[at], response[at + 1]]))
    }

    /// Sends both batches again until they are stored.
    fn resend(&mut self, address: &str) {
        for sequence in [0, 1] {
            wait_for(
                &format!("sequence {sequence} to be stored"),
                DEADLINE,
                || {
                    self.connection = RawConnection::open(address);
                    self.send(sequence);
                    let outcome = self.outcome();
                    holds(outcome == Some(NONE), format!("{outcome:?}"))
                },
            );
        }
    }
}

#[test]
fn first_records_of_a_producer_survive_a_paused_leader() {
    let mut cluster = Cluster::start_with("paused-leader", Options::one_controller());
    let rest = cluster.rest();
    let bootstrap = cluster.bootstrap();
    for topic in ["other", "first-records", RAW] {
        let configs = json!({"min.insync.replicas": "2"});
        let body = json!({"name": topic, "assignments": [[1, 2, 3]], "configs": configs});
        rest.create_topic_in_the_end(&body, DEADLINE);
        rest.wait_until_healthy(topic, DEADLINE);
    }
    let mut command = python("producers.py", &[&bootstrap]);
    let mut producer =
        InteractiveProcess::spawn("producer", &mut command, &cluster.file("producer.log"));
    let response = |producer: &InteractiveProcess| {
        producer.wait_for_line("an answer", DEADLINE, |line| Some(line.to_owned()))
    };
    // The producer gets its id and its connections before the pause.
    producer.write_input("open new enable.idempotence=true\nsend new 0 other 0 ready\n");
    assert_eq!(response(&producer), "ok new 0 0");

    let before = wait_for("both topics to have the same leader", DEADLINE, || {
        let leader = advertised_leader(&bootstrap, "first-records")?;
        let other = advertised_leader(&bootstrap, RAW)?;
        holds(leader > 0 && leader == other, format!("{leader}, {other}")).map(|()| leader)
    });
    // One at the bootstrap address, which serves any partition, and one at the leader's own.
    let mut raw_producers = [(0, b'a'), (before as usize, b'x')]
        .map(|(index, letter)| RawProducer::open(&cluster.kafka()[index], letter));
    let paused = cluster.service(&format!("broker-{before}")).process.clone();
    paused.signal(libc::SIGSTOP);
    producer.write_input("send new 1 first-records 0 first\n");
    for raw in &mut raw_producers {
        raw.send(0);
    }
    let wait_for_another_leader = |topic: &str| {
        wait_for("clients to see another leader", DEADLINE, || {
            let leader = advertised_leader(&bootstrap, topic)?;
            holds(leader >= 0 && leader != before, format!("{leader}"))
        });
    };
    wait_for_another_leader("first-records");
    producer.write_input("send new 2 first-records 0 second\n");
    wait_for_another_leader(RAW);
    for raw in &mut raw_producers {
        raw.send(1);
    }
    for raw in &mut raw_producers {
        let (first, second) = (raw.outcome(), raw.outcome());
        // A client can take the second success for both.
        let has_overtaken = first != Some(NONE) && second == Some(NONE);
        assert!(
            !has_overtaken,
            "the second batch was stored, and the first got {first:?}"
        );
    }
    let outcomes = [response(&producer), response(&producer)];
    paused.signal(libc::SIGCONT);
    rest.wait_until_healthy("first-records", DEADLINE);

    let found = Kcat::at(&bootstrap, "first-records", DEADLINE).read("-p 0 -o beginning");
    assert_eq!(found, "first\nsecond\n", "reported: {outcomes:?}");
    let is_delivered = |outcome: &String| outcome.starts_with("ok ");
    assert!(outcomes.iter().all(is_delivered), "{outcomes:?}");
    for raw in &mut raw_producers {
        raw.resend(&cluster.kafka()[0]);
    }
    let found = Kcat::at(&bootstrap, RAW, DEADLINE).read("-p 0 -o beginning -f %s");
    for letters in ["ab", "xy"] {
        let own: String = found.chars().filter(|one| letters.contains(*one)).collect();
        assert_eq!(own, letters, "the log has {found}");
    }
    producer.finish(DEADLINE);
    cluster.assert_no_panic();
    cluster.stop();
}
