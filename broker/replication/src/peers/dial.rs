//! Keeps the link to one peer connected: dials, exchanges hellos, pings, detects silence and redials.
//!
//! Invariant: the published state is `Up` only while frames arrive, and `Refused` only if a connection was refused.

mod open;
mod pings;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use chronik_client::rpc;
use chronik_proto::v1;
use chronik_service::wake_filter::WakeFiltered;
use chronik_types::backoff::Backoff;
use chronik_types::id::BrokerId;
use futures::StreamExt;
use open::{DialAttempt, EstablishedLink};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};
use uuid::Uuid;

use super::PeerTransport;
use super::connector::{InboundFrames, PeerConnectError, PeerConnector};
use super::link::PeerLink;
use super::state::LinkState;
use crate::timing::LinkTiming;

/// A link that cannot connect for this long is logged, and again after every `REMINDER_INTERVAL`.
const FIRST_WARNING_AFTER: Duration = Duration::from_secs(3);
const REMINDER_INTERVAL: Duration = Duration::from_secs(60);

/// The two brokers of a link, and the time base of its pings.
#[derive(Debug, Clone, Copy)]
pub struct LinkEndpoints {
    pub from: BrokerId,
    pub incarnation: Uuid,
    /// The common time base for the pings of all links of this broker.
    pub ping_time_base: Instant,
    pub to: BrokerId,
}

/// Why an attempt to connect, or a connection, ended.
#[derive(Debug, thiserror::Error)]
enum DialError {
    #[error(transparent)]
    Connect(#[from] PeerConnectError),
    #[error("no answer within {0:?}")]
    Timeout(Duration),
    #[error("the peer closed the stream")]
    Closed,
    #[error("the peer identifies itself as broker {0}")]
    WrongBroker(i32),
    #[error("the peer's hello is missing or invalid")]
    NoHello,
    #[error("two connections reached different processes")]
    OtherProcess,
    #[error("two processes have answered as that broker: stop one for good, and restart the other")]
    Replaced,
    #[error("the peer is back on an earlier data folder, and must mark its logs first")]
    ReplacedFolder,
    #[error(
        "the peer refuses this process until it has reached it at this broker's registered address"
    )]
    OtherFolderKnown,
    #[error("a connection's task ended: {0}")]
    Task(#[from] tokio::task::JoinError),
    #[error("no frames for {0:?}")]
    Silent(Duration),
    #[error("this broker's disk is stuck")]
    DiskStuck,
    #[error(
        "this broker is a copy of another process, or its data folder is stale and cannot be marked"
    )]
    StaleFolder,
}

impl DialError {
    fn is_other_cluster(&self) -> bool {
        matches!(self, Self::Connect(PeerConnectError::Stream(status)) if rpc::is_wrong_cluster_error(status))
    }
}

/// Runs until `stop` is cancelled. While this broker's disk is stuck, the link stays closed, so that the peer does not
/// consider the leaders here alive.
pub async fn maintain_link(
    peers: PeerTransport,
    link: Arc<PeerLink>,
    address: String,
    endpoints: LinkEndpoints,
    stop: CancellationToken,
) {
    let (connector, timing) = (&*peers.inner.connector, peers.timing());
    let is_stuck = || *peers.inner.options.is_disk_stuck.borrow();
    let work = async {
        let mut backoff = Backoff::new(timing.redial_min, timing.redial_max);
        let mut saw_other_cluster = false;
        let mut warn_at = Instant::now() + FIRST_WARNING_AFTER;
        loop {
            let started = Instant::now();
            let connection = if is_stuck() {
                Err(DialError::DiskStuck)
            } else {
                let on_slow = || link.set_state(LinkState::Unreachable);
                connect_by_name(&link, connector, &address, endpoints, timing, on_slow).await
            };
            let error = match connection {
                Ok(connection) => {
                    info!(peer = endpoints.to.0, address, "peer link connected");
                    backoff.reset();
                    let error = pings::run_ping_loop(
                        &link,
                        connection,
                        endpoints,
                        timing,
                        peers.groups(),
                        is_stuck,
                    )
                    .await;
                    link.on_disconnected();
                    link.set_state(LinkState::Connecting);
                    info!(peer = endpoints.to.0, error = %error, "peer link lost");
                    saw_other_cluster = false;
                    warn_at = Instant::now() + FIRST_WARNING_AFTER;
                    if started.elapsed() > timing.redial_max {
                        // Redial at once: a refusal is the quickest sign that the peer is dead.
                        continue;
                    }
                    error
                }
                Err(error) => {
                    // Another cluster is logged even if another reason was logged just before.
                    let is_news = error.is_other_cluster()
                        && !std::mem::replace(&mut saw_other_cluster, true);
                    if is_news || Instant::now() >= warn_at {
                        warn_at = Instant::now() + REMINDER_INTERVAL;
                        warn!(peer = endpoints.to.0, address, %error, "cannot connect to a peer");
                    }
                    let refused = matches!(error, DialError::Connect(PeerConnectError::Refused));
                    link.set_state(if refused {
                        LinkState::Refused
                    } else {
                        LinkState::Unreachable
                    });
                    error
                }
            };
            debug!(peer = endpoints.to.0, address, error = %error, "peer link not connected, will retry");
            sleep(backoff.next_delay_with_jitter()).await;
        }
    };
    let stopped = pin!(stop.cancelled());
    tokio::select! {
        biased;
        () = WakeFiltered::new(stopped) => {}
        () = work => {}
    }
    link.on_disconnected();
    link.set_state(LinkState::Connecting);
    link.on_dialling_stopped();
}

/// Tries each address of the peer. A slow look-up calls `on_slow`, and only delays the connection.
async fn connect_by_name(
    link: &PeerLink,
    connector: &dyn PeerConnector,
    name: &str,
    endpoints: LinkEndpoints,
    timing: LinkTiming,
    on_slow: impl FnOnce(),
) -> Result<EstablishedLink, DialError> {
    let mut lookup = connector.resolve(name);
    let addresses = match timeout(timing.connect_timeout, &mut lookup).await {
        Ok(addresses) => addresses,
        Err(_elapsed) => {
            on_slow();
            lookup.await
        }
    };
    let mut errors = Vec::new();
    for address in addresses.map_err(|error| PeerConnectError::Lookup(error.to_string()))? {
        let attempt = DialAttempt {
            link,
            connector,
            name,
            address: &address,
            endpoints,
            timing,
        };
        match attempt.connect().await {
            Ok(dialled) => return Ok(dialled),
            Err(error) => errors.push(error),
        }
    }
    // A peer may listen on only one of its addresses, so the attempt that got furthest counts.
    let furthest = errors.into_iter().max_by_key(|error| match error {
        DialError::Connect(PeerConnectError::Connect(_)) => 0,
        DialError::Connect(PeerConnectError::Refused) => 1,
        _ => 2,
    });
    Err(furthest.unwrap_or_else(|| PeerConnectError::Lookup("it has no address".to_owned()).into()))
}

async fn next_frame(inbound: &mut InboundFrames) -> Result<v1::PeerFrame, DialError> {
    match inbound.next().await {
        Some(Ok(frame)) => Ok(frame),
        Some(Err(status)) => Err(PeerConnectError::Stream(Box::new(status)).into()),
        None => Err(DialError::Closed),
    }
}

#[cfg(test)]
mod tests {
    use futures::future::BoxFuture;
    use tokio::sync::{Notify, watch};
    use v1::peer_message::Message;

    use super::*;
    use crate::peers::queue::FrameStream;

    const CONNECT_TIMEOUT: Duration = Duration::from_millis(50);

    /// A look-up ends only after it was reported as slow, and takes longer than a connection may. Broker 2 listens on
    /// the second of its addresses.
    #[derive(Default)]
    struct SlowNames {
        is_reported: Notify,
    }

    impl PeerConnector for SlowNames {
        fn shard_count(&self) -> usize {
            4
        }

        fn resolve<'a>(&'a self, _: &'a str) -> BoxFuture<'a, std::io::Result<Vec<String>>> {
            Box::pin(async {
                self.is_reported.notified().await;
                sleep(CONNECT_TIMEOUT * 3).await;
                Ok(vec!["closed".to_owned(), "open".to_owned()])
            })
        }

        fn connect(
            &self,
            _: &str,
            address: &str,
            _: usize,
            _: LinkTiming,
            _: FrameStream,
        ) -> BoxFuture<'static, Result<InboundFrames, PeerConnectError>> {
            let hello = v1::PeerHello {
                broker_id: 2,
                to_broker_id: 1,
                incarnation_id: chronik_proto::uuid_bytes(Uuid::max()),
                shard_count: 2,
                ..Default::default()
            };
            let messages = vec![v1::PeerMessage {
                message: Some(Message::Hello(hello)),
            }];
            let frames = futures::stream::iter([Ok(v1::PeerFrame { messages })]).boxed();
            let opened = (address == "open").then_some(frames);
            Box::pin(async { opened.ok_or(PeerConnectError::Refused) })
        }
    }

    #[tokio::test]
    async fn a_slow_look_up_only_delays_the_connection() {
        let endpoints = LinkEndpoints {
            from: BrokerId(1),
            incarnation: Uuid::nil(),
            ping_time_base: Instant::now(),
            to: BrokerId(2),
        };
        let link = PeerLink::new(
            endpoints.to,
            watch::Sender::default(),
            Arc::default(),
            1 << 20,
            Default::default(),
        );
        let timing = LinkTiming {
            connect_timeout: CONNECT_TIMEOUT,
            ..LinkTiming::default()
        };
        let names = SlowNames::default();
        let on_slow = || names.is_reported.notify_one();
        let connect = connect_by_name(&link, &names, "peer", endpoints, timing, on_slow);
        let dialled = timeout(Duration::from_secs(40), connect).await;
        let dialled = dialled.expect("the look-up is reported as slow").unwrap();
        assert_eq!(dialled.incarnation, Uuid::max());
        assert_eq!(dialled.connections.0.len(), 4);
    }
}
