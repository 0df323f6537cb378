//! The sample: sizes, traffic and lag of the whole cluster, from one call to each broker and the gateways' heartbeats.
//! `sampler` takes it, and `broker_health` derives the brokers' faults from it.
//!
//! Invariants: samples never enter Raft. What a member did not report is unknown, never 0.

pub mod broker_health;
pub mod convert;
mod gateways;
pub(crate) mod history;
pub(crate) mod lists;
pub mod memory;
pub mod metrics;
mod ranking;
pub(crate) mod rates;
pub(crate) mod response;
pub(crate) mod summary;
mod unread;
mod usage;

#[cfg(test)]
mod sample_test;

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;

pub use history::HistorySubject;
pub use unread::{UnreadOffsets, offset_distance};
pub use usage::ClusterUsage;

use gateways::GatewaySamples;
use history::SampleHistory;
use rates::SampleRates;
use summary::ClusterSample;

/// A request causes a new sample if the last one is older.
const AGE_MAX: Duration = Duration::from_secs(2);
/// A request waits this long for the new sample, and then takes the old one: a hanging broker must not hold up lists.
const REFRESH_WAIT: Duration = Duration::from_millis(200);

/// Owned by the controller, and fed by `sampler::run`.
#[derive(Default)]
pub struct SampleStore {
    pub(crate) gateways: GatewaySamples,
    pub(crate) history: Mutex<SampleHistory>,
    pub(crate) latest: watch::Sender<Option<SampleView>>,
    /// Requests wait for a sample that begins at this time or later.
    pub(crate) requested_since: watch::Sender<Option<Instant>>,
    /// When an operator last changed a group. No earlier sample is shown.
    pub(crate) group_changed_at: Mutex<Option<Instant>>,
}

/// A sample, with the rates of the last scheduled one.
#[derive(Clone)]
pub(crate) struct SampleView {
    pub(crate) sample: Arc<ClusterSample>,
    pub(crate) rates: Arc<SampleRates>,
}

impl SampleStore {
    /// Never returns after `sampler::run` has ended.
    pub(crate) async fn wait_for_recent_view(&self) -> SampleView {
        let (now, changed) = (Instant::now(), *self.group_changed_at.lock());
        let last = self.latest.borrow().clone();
        let fresh =
            self.wait_for_sample_since(changed.max(now.checked_sub(AGE_MAX)).unwrap_or(now));
        match last.filter(|view| Some(view.sample.begun) >= changed) {
            Some(view) => timeout(REFRESH_WAIT, fresh).await.unwrap_or(view),
            None => fresh.await,
        }
    }

    /// Waits for a sample that begins at this time or later.
    pub(crate) async fn wait_for_sample_since(&self, time: Instant) -> SampleView {
        let mut latest = self.latest.subscribe();
        loop {
            if let Some(view) = latest
                .borrow_and_update()
                .as_ref()
                .filter(|view| view.sample.begun >= time)
            {
                return view.clone();
            }
            self.requested_since
                .send_modify(|requested| *requested = Some(time).max(*requested));
            latest.changed().await.expect("`self` has the sender");
        }
    }
}
