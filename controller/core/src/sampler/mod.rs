//! Takes the samples of `sample`, and serves queries from them.
//!
//! The leader takes a scheduled sample in each interval, for rates, history and metrics. A request that finds only an
//! old sample causes one in between. Other controllers ask the leader, and take their own only if that fails.
//!
//! Invariant: one sample is taken at a time, however many requests wait.

mod brokers;
mod overview;
mod query;

pub use brokers::describe_replicas;
pub use query::{
    SampleQuery, SamplesRpc, forward_to_leader, invalidate_sample, query_sample, visible_groups,
};

use std::sync::Arc;
use std::time::{Duration, Instant};

use chronik_types::clock::now_ms;
use futures::future::BoxFuture;
use tokio::time::sleep_until;
use tokio_util::sync::CancellationToken;

use crate::controller::{ControllerHandle, ControllerRole};
use crate::sample::history::SampleHistory;
use crate::sample::rates::SampleRates;
use crate::sample::summary::ClusterSample;
use crate::sample::{SampleView, metrics};

/// A new leader starts with this interval and doubles it, so that there are rates soon.
const FIRST_INTERVAL: Duration = Duration::from_secs(1);

/// Takes samples until `stop`. Everything is dropped when this controller starts or ceases to lead.
pub fn run(controller: ControllerHandle, stop: CancellationToken) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut roles = controller.role().subscribe();
        loop {
            let leads = *roles.borrow_and_update() == ControllerRole::Leader;
            tokio::select! {
                () = run_sampling_loop(&controller, leads) => {}
                _ = roles.wait_for(|role| (*role == ControllerRole::Leader) != leads) => {}
                () = stop.cancelled() => return,
            }
            let samples = controller.samples();
            samples.requested_since.send_replace(None);
            samples.latest.send_replace(None);
            samples.gateways.clear();
            *samples.history.lock() = SampleHistory::default();
            controller.metrics().sample.clear();
        }
    })
}

async fn run_sampling_loop(controller: &ControllerHandle, leads: bool) {
    let samples = controller.samples();
    let interval = Duration::from_millis(controller.config().sample_interval_ms);
    let (mut due, mut pause) = (Instant::now(), FIRST_INTERVAL.min(interval));
    let (mut last, mut scheduled) = (None::<SampleView>, None::<SampleView>);
    let mut requested_since = samples.requested_since.subscribe();
    loop {
        let last_begun = last.as_ref().map(|view| view.sample.begun);
        let is_scheduled = tokio::select! {
            biased;
            () = sleep_until(due.into()), if leads => true,
            _ = requested_since.wait_for(|requested_since| *requested_since > last_begun) => false,
        };
        let (begun, time_ms, image) = (Instant::now(), now_ms(), controller.image());
        let (responses, late) = brokers::take_samples(controller, &image).await;
        let (own, before) = (controller.clone(), scheduled.clone());
        // The controller's one worker thread has to stay free for heartbeats.
        let summed = tokio::task::spawn_blocking(move || {
            let mut sample = ClusterSample::new(
                image,
                responses,
                (begun, time_ms),
                last.as_ref().map(|view| &*view.sample),
            );
            sample.broker_health.excuse_late_brokers(&late);
            let rates = match before {
                Some(before) if is_scheduled => Arc::new(SampleRates::between(&before, &sample)),
                Some(before) => before.rates,
                None => Arc::default(),
            };
            let view = SampleView {
                sample: Arc::new(sample),
                rates,
            };
            let series_max = own.config().telemetry.metrics_series_max;
            let series = is_scheduled.then(|| metrics::SampleSeries::from_view(&view, series_max));
            (view, series)
        });
        let Ok((view, series)) = summed.await else {
            // The runtime is stopping.
            return std::future::pending().await;
        };
        if let Some(series) = series {
            controller.metrics().sample.publish(series, begun.elapsed());
            samples.gateways.end_interval(&controller.image());
            samples.history.lock().record(&view);
            scheduled = Some(view.clone());
            (due, pause) = (begun + pause, (pause * 2).min(interval));
        }
        last = Some(view);
        samples.latest.send_replace(last.clone());
    }
}
