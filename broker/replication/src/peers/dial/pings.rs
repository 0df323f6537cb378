//! Serves a dialled link: reads the responses on its first connection, sends pings, and reports when the peer is
//! silent.
//!
//! Invariant: the first connection alone gives the link its state. Any connection that ends or stays silent ends all.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use chronik_proto::v1;
use chronik_types::id::RaftGroupId;
use tokio::time::{Instant, sleep_until};
use v1::peer_message::Message;

use super::{DialError, EstablishedLink, LinkEndpoints, next_frame};
use crate::peers::connection::PeerConnection;
use crate::peers::endpoint::RaftGroups;
use crate::peers::link::PeerLink;
use crate::peers::silence::SilenceDetector;
use crate::peers::state::LinkState;
use crate::timing::LinkTiming;

/// Pings the connections of a link after the first one.
struct SecondaryConnections {
    interval: Duration,
    /// Advances by one interval with each ping, so that a pause of this process is no silence of the peer.
    clock: Instant,
    connections: Vec<(Arc<PeerConnection>, SilenceDetector)>,
}

/// Returns why the link ended.
pub(super) async fn run_ping_loop(
    link: &PeerLink,
    mut dialled: EstablishedLink,
    endpoints: LinkEndpoints,
    timing: LinkTiming,
    groups: &dyn RaftGroups,
    is_stuck: impl Fn() -> bool,
) -> DialError {
    let connections = &dialled.connections.0;
    link.on_connected(connections, dialled.incarnation);
    let mut silence = SilenceDetector::new(timing, Instant::now());
    let mut secondaries = SecondaryConnections::new(&connections[1..], timing);
    // The first ping leaves at once: it shows the peer that it is reached.
    let mut ping_at = Instant::now();
    let mut timer = pin!(sleep_until(ping_at));
    let mut last_round_trip = Duration::MAX;
    let mut one_way = false;
    let mut is_silent = false;
    loop {
        tokio::select! {
            biased;
            Some(ended) = dialled.readers.join_next() => return ended.unwrap_or_else(DialError::from),
            frame = next_frame(&mut dialled.inbound) => match frame {
                Ok(frame) => {
                    silence.on_frame(Instant::now());
                    let pong = connections[0].receive(frame);
                    if let Some(pong) = &pong {
                        let sent = Duration::from_micros(pong.sequence);
                        let round_trip = endpoints.ping_time_base.elapsed().saturating_sub(sent);
                        link.on_pong(pong, Instant::now() - round_trip, timing.silence);
                        one_way = pong.unreached;
                        step_down_stale_leaders(groups, &pong.later_terms);
                        // One late pong changes nothing.
                        link.set_round_trip(round_trip.min(last_round_trip));
                        last_round_trip = round_trip;
                    }
                    // Other frames change nothing, and the table of all links has a lock.
                    if std::mem::take(&mut is_silent) || pong.is_some() {
                        link.set_state(if one_way { LinkState::OneWay } else { LinkState::Up });
                    }
                    continue;
                }
                Err(error) => return error,
            },
            () = &mut timer => {}
        }
        let now = Instant::now();
        silence.on_timer(timer.deadline(), now);
        if is_stuck() {
            return DialError::DiskStuck;
        }
        if silence.silent_for(now) > silence.close_timeout() {
            return DialError::Silent(silence.silent_for(now));
        }
        let unanswered = now >= silence.deadline();
        if now >= ping_at {
            ping_at = next_ping_at(endpoints.ping_time_base, now, timing.ping_interval);
            // The pong returns it.
            let sequence = (now - endpoints.ping_time_base).as_micros() as u64;
            let ping = Message::Ping(v1::PeerPing {
                sequence,
                unanswered,
            });
            if connections[0].queue.push_control(ping).is_err() {
                return DialError::Closed;
            }
            if let Err(error) = secondaries.ping() {
                return error;
            }
        }
        if unanswered {
            is_silent = true;
            link.set_state(LinkState::Silent);
            timer.as_mut().reset(ping_at);
        } else {
            timer.as_mut().reset(ping_at.min(silence.deadline()));
        }
    }
}

fn step_down_stale_leaders(groups: &dyn RaftGroups, later_terms: &[v1::RaftLaterTerm]) {
    for later in later_terms {
        if let Some(replica) = groups.endpoint(RaftGroupId(later.raft_group_id)) {
            replica.step_down_before(later.term);
        }
    }
}

impl SecondaryConnections {
    fn new(connections: &[Arc<PeerConnection>], timing: LinkTiming) -> Self {
        let clock = Instant::now();
        let watched =
            |other: &Arc<PeerConnection>| (other.clone(), SilenceDetector::new(timing, clock));
        Self {
            interval: timing.ping_interval,
            clock,
            connections: connections.iter().map(watched).collect(),
        }
    }

    fn ping(&mut self) -> Result<(), DialError> {
        self.clock += self.interval;
        for (connection, silence) in &mut self.connections {
            let length = self.interval
                * connection
                    .ping_and_count_silence()
                    .map_err(|_| DialError::Closed)?;
            if length > silence.close_timeout() {
                return Err(DialError::Silent(length));
            }
            if length <= self.interval {
                silence.on_frame(self.clock);
            }
        }
        Ok(())
    }
}

/// The time of the next ping. All links of a broker ping at the same times, so that an idle process wakes once for all.
fn next_ping_at(time_base: Instant, now: Instant, interval: Duration) -> Instant {
    let elapsed = now.duration_since(time_base).as_nanos() % interval.as_nanos().max(1);
    now + interval - Duration::from_nanos(u64::try_from(elapsed).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_that_connect_at_any_time_ping_together() {
        let (beat, interval) = (Instant::now(), Duration::from_millis(400));
        let next = |after_ms| next_ping_at(beat, beat + Duration::from_millis(after_ms), interval);
        for after_ms in [400, 401, 600, 799] {
            assert_eq!(next(after_ms), beat + 2 * interval, "{after_ms}");
        }
        assert_eq!(next(0), beat + interval);
    }
}
