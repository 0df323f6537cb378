//! The sample: sizes, traffic and lag of the whole cluster, from one call to each broker and the gateways' heartbeats.
//!
//! The leader takes a scheduled sample in each interval, for rates, history and metrics. A request that finds only an
//! old sample causes one in between. Other controllers ask the leader, and take their own only if that fails.
//!
//! Invariants: samples never enter Raft. One is taken at a time, however many requests wait. What a member did not
//! report is unknown, never 0.

mod brokers;
mod gateways;
mod history;
mod lists;
pub mod metrics;
mod overview;
mod query;
mod ranking;
mod rates;
mod summary;
mod usage;

#[cfg(test)]
mod sample_test;

use std::sync::Arc;
use std::time::{Duration, Instant};

use chronik_types::clock::now_ms;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{sleep_until, timeout};
use tokio_util::sync::CancellationToken;

pub(crate) use brokers::describe_replicas;
pub use history::Subject;
pub use query::{Query, SamplesRpc, ask, outdate, visible_groups};
pub(crate) use summary::distance;
pub use usage::Usage;

use crate::controller::{Controller, Role};
use gateways::Gateways;
use history::History;
use rates::Rates;
use summary::Sample;

/// A request causes a new sample if the last one is older.
const AGE_MAX: Duration = Duration::from_secs(2);
/// A request waits this long for the new sample, and then takes the old one: a hanging broker must not hold up lists.
const REFRESH_WAIT: Duration = Duration::from_millis(200);
/// A new leader starts with this interval and doubles it, so that there are rates soon.
const FIRST_INTERVAL: Duration = Duration::from_secs(1);

/// Owned by the controller, and fed by `run`.
#[derive(Default)]
pub struct Samples {
    pub(crate) gateways: Gateways,
    history: Mutex<History>,
    latest: watch::Sender<Option<View>>,
    /// Requests wait for a sample that begins at this time or later.
    wanted: watch::Sender<Option<Instant>>,
    /// When an operator last changed a group. No earlier sample is shown.
    changed: Mutex<Option<Instant>>,
}

/// A sample, with the rates of the last scheduled one.
#[derive(Clone)]
struct View {
    sample: Arc<Sample>,
    rates: Arc<Rates>,
}

impl Samples {
    /// Never returns after `run` has ended.
    async fn view(&self) -> View {
        let (now, changed) = (Instant::now(), *self.changed.lock());
        let last = self.latest.borrow().clone();
        let fresh = self.since(changed.max(now.checked_sub(AGE_MAX)).unwrap_or(now));
        match last.filter(|view| Some(view.sample.begun) >= changed) {
            Some(view) => timeout(REFRESH_WAIT, fresh).await.unwrap_or(view),
            None => fresh.await,
        }
    }

    async fn since(&self, time: Instant) -> View {
        let mut latest = self.latest.subscribe();
        loop {
            if let Some(view) = latest
                .borrow_and_update()
                .as_ref()
                .filter(|view| view.sample.begun >= time)
            {
                return view.clone();
            }
            self.wanted
                .send_modify(|wanted| *wanted = Some(time).max(*wanted));
            latest.changed().await.expect("`self` has the sender");
        }
    }
}

/// Takes samples until `stop`. Everything is dropped when this controller starts or ceases to lead.
pub async fn run(controller: Controller, stop: CancellationToken) {
    let mut roles = controller.role().subscribe();
    loop {
        let leads = *roles.borrow_and_update() == Role::Leader;
        tokio::select! {
            () = take_samples(&controller, leads) => {}
            _ = roles.wait_for(|role| (*role == Role::Leader) != leads) => {}
            () = stop.cancelled() => return,
        }
        let samples = controller.samples();
        samples.wanted.send_replace(None);
        samples.latest.send_replace(None);
        samples.gateways.clear();
        *samples.history.lock() = History::default();
        controller.metrics().sample.clear();
    }
}

async fn take_samples(controller: &Controller, leads: bool) {
    let samples = controller.samples();
    let interval = Duration::from_millis(controller.config().sample_interval_ms);
    let (mut due, mut pause) = (Instant::now(), FIRST_INTERVAL.min(interval));
    let (mut last, mut scheduled) = (None::<View>, None::<View>);
    let mut wanted = samples.wanted.subscribe();
    loop {
        let last_begun = last.as_ref().map(|view| view.sample.begun);
        let is_scheduled = tokio::select! {
            biased;
            () = sleep_until(due.into()), if leads => true,
            _ = wanted.wait_for(|wanted| *wanted > last_begun) => false,
        };
        let (begun, time_ms, image) = (Instant::now(), now_ms(), controller.image());
        let (answers, late) = brokers::take_samples(controller, &image).await;
        let (own, before) = (controller.clone(), scheduled.clone());
        // The controller's one worker thread answers heartbeats.
        let summed = tokio::task::spawn_blocking(move || {
            let mut sample = Sample::new(
                image,
                answers,
                (begun, time_ms),
                last.as_ref().map(|view| &*view.sample),
            );
            sample.soundness.excuse(&late);
            let rates = match before {
                Some(before) if is_scheduled => Arc::new(Rates::between(&before, &sample)),
                Some(before) => before.rates,
                None => Arc::default(),
            };
            let view = View {
                sample: Arc::new(sample),
                rates,
            };
            let series_max = own.config().telemetry.metrics_series_max;
            let series = is_scheduled.then(|| metrics::Series::of(&view, series_max));
            (view, series)
        });
        let Ok((view, series)) = summed.await else {
            // The runtime is stopping.
            return std::future::pending().await;
        };
        if let Some(series) = series {
            controller.metrics().sample.publish(series, begun.elapsed());
            samples.gateways.advance(&controller.image());
            samples.history.lock().record(&view);
            scheduled = Some(view.clone());
            (due, pause) = (begun + pause, (pause * 2).min(interval));
        }
        last = Some(view);
        samples.latest.send_replace(last.clone());
    }
}
