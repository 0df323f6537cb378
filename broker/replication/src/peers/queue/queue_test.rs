//! Tests of the queue: alone, and in front of a model of a network with a rate, a delay and an endless buffer.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use prost::Message as _;

use super::*;
use crate::peers::pieces::AppendAssembler;

const MS: Duration = Duration::from_millis(1);
const MB: usize = 1_000_000;
/// The group that sends one record at a time.
const SINGLE: u64 = 0;

fn ping(sequence: u64) -> Message {
    Message::Ping(v1::PeerPing {
        sequence,
        unanswered: false,
    })
}

fn numbered(session_id: u64) -> Message {
    Message::SessionClose(v1::AppendSessionClose { session_id })
}

async fn next(stream: &mut FrameStream) -> Vec<Message> {
    let messages = stream.next().await.unwrap().messages.into_iter();
    messages.filter_map(|message| message.message).collect()
}

#[tokio::test]
async fn control_and_small_messages_go_first_and_groups_take_turns_in_their_own_order() {
    let (queue, mut stream) = FrameQueue::new();
    for (id, size) in [
        (11, 600_000),
        (12, 600_000),
        (13, 1),
        (21, 5 * MB),
        (31, 10),
        (32, 10),
    ] {
        queue
            .push_session_message(RaftGroupId(id / 10), numbered(id), size)
            .unwrap();
    }
    queue.push_control(ping(3)).unwrap();
    assert_eq!(
        next(&mut stream).await,
        [ping(3), numbered(31), numbered(32), numbered(11)]
    );
    assert_eq!(next(&mut stream).await, [numbered(21)]);
    assert_eq!(next(&mut stream).await, [numbered(12), numbered(13)]);
}

#[tokio::test]
async fn a_session_that_ends_leaves_no_appends_in_the_queue() {
    let append = |session_id| {
        Message::Append(v1::AppendEntries {
            session_id,
            ..v1::AppendEntries::default()
        })
    };
    let (queue, mut stream) = FrameQueue::new();
    for (id, size) in [(11, 100_000), (11, 10), (21, 100_000), (11, 100_000)] {
        queue
            .push_session_message(RaftGroupId(id / 10), append(id), size)
            .unwrap();
    }
    queue.close_session(RaftGroupId(1), 11).unwrap();
    assert_eq!(next(&mut stream).await, [numbered(11), append(21)]);
    assert_eq!(queue.state.lock().message_count(), 0);
}

#[test]
fn pushes_fail_once_the_stream_is_gone() {
    let (queue, stream) = FrameQueue::new();
    queue.push_control(ping(1)).unwrap();
    drop(stream);
    assert_eq!(queue.push_control(ping(2)), Err(ConnectionClosed));
    assert_eq!(
        queue.push_session_message(RaftGroupId(1), numbered(1), 1),
        Err(ConnectionClosed)
    );
}

#[test]
fn a_peer_that_never_reads_is_given_up() {
    let (queue, _stream) = FrameQueue::new();
    let pushed = (0..=MESSAGES_MAX as u64 + 1).take_while(|i| queue.push_control(ping(*i)).is_ok());
    assert_eq!(pushed.count(), MESSAGES_MAX + 1);
}

/// A link on which each group sends its next append when the last one has a response.
struct Model {
    connections: Vec<(FrameQueue, AppendAssembler)>,
    appends_split: Counter,
    now: Instant,
    /// When the narrowest part of the network has passed on all that it has.
    free_at: Instant,
    /// Frames with their connection, and the time at which their responses are back.
    travelling: VecDeque<(Instant, usize, v1::PeerFrame)>,
    /// The records of each group, and when it last sent them.
    groups: BTreeMap<u64, (Bytes, Instant)>,
}

#[derive(Debug)]
struct Figures {
    single_p50: Duration,
    /// The part of the network's rate that carried appends.
    usage: f64,
    appends_split: u64,
    groups_served: usize,
}

impl Model {
    fn new(connections: usize, sizes: &[usize]) -> Model {
        let (now, appends_split) = (Instant::now(), Counter::default());
        let connection = |share| {
            let queue = FrameQueue::default();
            queue.set_window(share, appends_split.clone(), now);
            (queue, AppendAssembler::default())
        };
        let records = [100]
            .iter()
            .chain(sizes)
            .map(|size| (vec![7; *size].into(), now));
        let mut model = Model {
            connections: WindowShare::for_connections(connections, now)
                .into_iter()
                .map(connection)
                .collect(),
            appends_split,
            now,
            free_at: now,
            travelling: VecDeque::new(),
            groups: (SINGLE..).zip(records).collect(),
        };
        (SINGLE..=sizes.len() as u64).for_each(|group| model.send(group));
        model
    }

    fn send(&mut self, group: u64) {
        let (records, sent_at) = self.groups.get_mut(&group).unwrap();
        *sent_at = self.now;
        let entry = v1::RaftEntry {
            payload: Some(v1::raft_entry::Payload::Batches(records.clone())),
            ..Default::default()
        };
        let append = v1::AppendEntries {
            session_id: group,
            entries: vec![entry],
            ..Default::default()
        };
        let (queue, _) = &self.connections[group as usize % self.connections.len()];
        queue
            .push_session_message(RaftGroupId(group), Message::Append(append), records.len())
            .unwrap();
    }

    /// Sends all that may be sent, and waits for the responses to one frame. Returns their groups.
    fn step(&mut self, bytes_per_second: f64, round_trip: Duration) -> Vec<u64> {
        for (index, (queue, _)) in self.connections.iter().enumerate() {
            while let Some(frame) = queue.state.lock().take_frame(Waker::noop(), self.now) {
                let takes = Duration::from_secs_f64(frame.encoded_len() as f64 / bytes_per_second);
                self.free_at = self.free_at.max(self.now) + takes;
                self.travelling
                    .push_back((self.free_at + round_trip, index, frame));
            }
        }
        let (at, index, frame) = self.travelling.pop_front().expect("the link is not stuck");
        self.now = self.now.max(at);
        let (queue, joiner) = &mut self.connections[index];
        let mut appends = Vec::new();
        for message in frame.messages {
            match message.message.unwrap() {
                Message::Append(append) => appends.push(append),
                Message::AppendPiece(piece) => appends.extend(joiner.add(&piece).unwrap()),
                _ => queue.on_receipt(self.now),
            }
        }
        appends.iter().map(|append| append.session_id).collect()
    }

    /// Lets the link adapt to the network for so many seconds, and then measures for as long.
    fn run(&mut self, mb_per_second: f64, round_trip: Duration, seconds: u32) -> Figures {
        let (rate, time) = (mb_per_second * MB as f64, seconds * 1000 * MS);
        let began = self.now + time;
        while self.now < began {
            self.step(rate, round_trip)
                .into_iter()
                .for_each(|group| self.send(group));
        }
        let (mut singles, mut bytes, split_before) = (Vec::new(), 0, self.appends_split.get());
        while self.now < began + time {
            for group in self.step(rate, round_trip) {
                let (records, sent_at) = &self.groups[&group];
                bytes += records.len();
                singles.extend((group == SINGLE).then_some(self.now - *sent_at));
                self.send(group);
            }
        }
        singles.sort();
        Figures {
            single_p50: singles[singles.len() / 2],
            usage: bytes as f64 / rate / f64::from(seconds),
            appends_split: self.appends_split.get() - split_before,
            groups_served: self.groups.values().filter(|(_, at)| *at > began).count(),
        }
    }
}

#[test]
fn a_single_record_passes_five_megabytes_on_a_slow_link() {
    for connections in [1, 4, 16] {
        for size in [MB, 200_000, 16_000] {
            let sizes = vec![size; 5 * MB / size];
            let figures = Model::new(connections, &sizes).run(12.5, MS, 2);
            let case = format!("{connections} connections, appends of {size}: {figures:?}");
            assert!(
                figures.single_p50 < 50 * MS && figures.usage > 0.8,
                "{case}"
            );
            assert_eq!(figures.groups_served, sizes.len() + 1, "{case}");
        }
    }
}

#[test]
fn a_flood_of_small_appends_starves_no_large_one() {
    let sizes = [[3_000; 500].as_slice(), &[30_000; 20], &[MB]].concat();
    let figures = Model::new(1, &sizes).run(12.5, MS, 2);
    assert_eq!(figures.groups_served, sizes.len() + 1);
}

#[test]
fn a_fast_link_is_filled_with_whole_appends_at_any_distance() {
    for (connections, rate, round_trip) in [
        (1, 125.0, MS),
        (4, 1_000.0, MS / 10),
        (1, 200.0, 100 * MS),
        (4, 200.0, 100 * MS),
    ] {
        let figures = Model::new(connections, &[MB; 40]).run(rate, round_trip, 2);
        assert!(
            figures.usage > 0.85 && figures.appends_split == 0,
            "{rate} {round_trip:?}: {figures:?}"
        );
    }
}

#[test]
fn the_window_follows_changes_of_the_rate_and_of_the_round_trip() {
    let mut model = Model::new(2, &[MB; 10]);
    for (rate, round_trip) in [
        (500.0, MS),
        (12.5, MS),
        (25.0, 100 * MS),
        (12.5, MS),
        (500.0, MS),
    ] {
        let figures = model.run(rate, round_trip, 4);
        assert!(figures.usage > 0.85, "{rate} {round_trip:?}: {figures:?}");
        assert!(
            figures.single_p50 < 2 * round_trip + 45 * MS,
            "{rate} {round_trip:?}: {figures:?}"
        );
    }
}
