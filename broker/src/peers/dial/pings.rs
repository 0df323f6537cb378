//! Serves a dialled connection: reads its answers, sends pings, and reports when the peer falls silent.

use std::pin::pin;
use std::time::Duration;

use chronik_proto::v1;
use tokio::time::{Instant, sleep_until};
use v1::peer_message::Message;

use super::{DialError, Dialled, Ends, LinkTiming, next_frame};
use crate::peers::link::Link;
use crate::peers::silence::Silence;
use crate::peers::state::LinkState;

/// A silent connection is closed after this many times `LinkTiming::silence`.
const SILENCES_MAX: u32 = 3;

/// Returns why the connection ended.
pub(super) async fn run(
    link: &Link,
    connection: Dialled,
    ends: Ends,
    timing: LinkTiming,
    is_stuck: impl Fn() -> bool,
) -> DialError {
    let Dialled {
        queue,
        mut inbound,
        incarnation,
    } = connection;
    link.connected(queue.clone(), incarnation);
    let mut silence = Silence::new(timing, Instant::now());
    // The first ping leaves at once: it shows the peer that it is reached.
    let mut ping_at = Instant::now();
    let mut timer = pin!(sleep_until(ping_at));
    let mut sequence = 0u64;
    let mut one_way = false;
    loop {
        tokio::select! {
            biased;
            frame = next_frame(&mut inbound) => match frame {
                Ok(frame) => {
                    silence.frame_arrived(Instant::now());
                    one_way = link.receive(frame).unwrap_or(one_way);
                    // Only changes are published.
                    link.set_state(if one_way { LinkState::OneWay } else { LinkState::Up });
                    continue;
                }
                Err(error) => return error,
            },
            () = &mut timer => {}
        }
        let now = Instant::now();
        silence.timer_fired(timer.deadline(), now);
        if is_stuck() {
            return DialError::DiskStuck;
        }
        if silence.length(now) > timing.silence * SILENCES_MAX {
            return DialError::Silent(silence.length(now));
        }
        let unanswered = now >= silence.deadline();
        if now >= ping_at {
            ping_at = next_ping(ends.beat, now, timing.ping_interval);
            sequence = sequence.wrapping_add(1);
            let ping = Message::Ping(v1::PeerPing {
                sequence,
                unanswered,
            });
            if queue.push_control(ping).is_err() {
                return DialError::Closed;
            }
        }
        if unanswered {
            link.set_state(LinkState::Silent);
            timer.as_mut().reset(ping_at);
        } else {
            timer.as_mut().reset(ping_at.min(silence.deadline()));
        }
    }
}

/// The time of the next ping. All links of a broker ping at the same times, so that an idle process wakes once for all.
fn next_ping(beat: Instant, now: Instant, interval: Duration) -> Instant {
    let gone = now.duration_since(beat).as_nanos() % interval.as_nanos().max(1);
    now + interval - Duration::from_nanos(u64::try_from(gone).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_that_connect_at_any_time_ping_together() {
        let (beat, interval) = (Instant::now(), Duration::from_millis(400));
        let next = |after_ms| next_ping(beat, beat + Duration::from_millis(after_ms), interval);
        for after_ms in [400, 401, 600, 799] {
            assert_eq!(next(after_ms), beat + 2 * interval, "{after_ms}");
        }
        assert_eq!(next(0), beat + interval);
    }
}
