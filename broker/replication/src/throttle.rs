//! A rate limit that many streams share.
//!
//! Invariant: over any period no more bytes pass than the rate allows, plus one chunk per stream, or two if the
//! stream counts the time in which its chunks travel.

use std::num::NonZeroU64;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use chronik_client::ClusterView;
use chronik_types::id::BrokerId;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// Longest sleep of a waiting stream, since the rate may change meanwhile.
const RECHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Limits bytes to the lowest of its own rate and the two that operators can change at any time: the cluster's
/// (`chronik cluster set --reassignment-bytes-per-second`), and a config that kafka-reassign-partitions sets.
#[derive(Debug)]
pub struct ReplicationThrottle {
    /// 0: no limit.
    bytes_per_second: AtomicU64,
    in_image: Option<ImageRates>,
    account: Mutex<ByteAccount>,
}

/// Where the rates are that can change.
#[derive(Debug)]
struct ImageRates {
    view: watch::Receiver<ClusterView>,
    /// The name under which this broker's configs are stored.
    broker: String,
    config: Option<&'static str>,
}

impl ImageRates {
    fn lowest(&self) -> Option<NonZeroU64> {
        let view = self.view.borrow();
        let of_cluster = view.image.settings.reassignment_bytes_per_second;
        let configs = &view.image.resource_configs;
        let of_broker = self
            .config
            .and_then(|config| configs.broker_byte_rate_limit(&self.broker, config));
        let rates = [of_cluster.and_then(NonZeroU64::new), of_broker];
        rates.into_iter().flatten().min()
    }
}

/// Counts bytes since the start. Bytes that have passed are paid for in order, at the current rate.
#[derive(Debug)]
struct ByteAccount {
    passed: f64,
    /// What exceeds `passed` is unused rate. The next charge discards it, so it does not accumulate.
    paid: f64,
    as_of: Instant,
}

/// The position of one chunk in the order of all bytes that have passed.
#[derive(Debug, Clone, Copy, Default)]
pub struct ThrottleTicket(f64);

impl ReplicationThrottle {
    /// `bytes_per_second` is the throttle's own rate; `None` means no limit. `config` is a broker config.
    pub fn new(
        bytes_per_second: Option<NonZeroU64>,
        view: watch::Receiver<ClusterView>,
        broker_id: BrokerId,
        config: &'static str,
    ) -> Self {
        ReplicationThrottle {
            in_image: Some(ImageRates {
                view,
                broker: broker_id.0.to_string(),
                config: Some(config),
            }),
            ..ReplicationThrottle::with_own_rate(bytes_per_second)
        }
    }

    /// Ignores the broker config, which Kafka's tool sets for a move, and which is easily forgotten afterwards.
    #[must_use]
    pub fn without_broker_config(mut self) -> Self {
        if let Some(rates) = &mut self.in_image {
            rates.config = None;
        }
        self
    }

    /// A throttle that ignores the rates in the image.
    pub fn with_own_rate(bytes_per_second: Option<NonZeroU64>) -> Self {
        ReplicationThrottle {
            bytes_per_second: AtomicU64::new(bytes_per_second.map_or(0, NonZeroU64::get)),
            in_image: None,
            account: Mutex::new(ByteAccount {
                passed: 0.0,
                paid: 0.0,
                as_of: Instant::now(),
            }),
        }
    }

    /// The current rate in bytes per second; `None` means no limit.
    pub fn rate(&self) -> Option<NonZeroU64> {
        let in_image = self.in_image.as_ref().and_then(ImageRates::lowest);
        let own = NonZeroU64::new(self.bytes_per_second.load(Ordering::Relaxed));
        own.into_iter().chain(in_image).min()
    }

    /// Changes the throttle's own rate. Bytes that are not paid for yet are paid at the new one.
    pub fn set_rate(&self, bytes_per_second: Option<NonZeroU64>) {
        let _account = self.lock_and_refill(self.rate());
        let own = bytes_per_second.map_or(0, NonZeroU64::get);
        self.bytes_per_second.store(own, Ordering::Relaxed);
    }

    /// Records bytes that have passed.
    pub fn charge(&self, bytes: usize) -> ThrottleTicket {
        self.charge_with_transfer_time(Duration::ZERO, bytes)
    }

    /// Records bytes that took `travel` to arrive. The rate that was unused in that time pays for them, so that a
    /// distant sender reaches the rate too.
    pub fn charge_with_transfer_time(&self, travel: Duration, bytes: usize) -> ThrottleTicket {
        let rate = self.rate();
        let mut account = self.lock_and_refill(rate);
        let unused_max = rate.map_or(0.0, |rate| bytes_allowed_during(travel, rate));
        account.paid = account.paid.min(account.passed + unused_max);
        account.passed += bytes as f64;
        ThrottleTicket(account.passed)
    }

    /// How long to wait before the next check of this ticket; `None` once it is paid for. Always short, since the rate
    /// may change.
    pub fn ticket_delay(&self, ticket: ThrottleTicket) -> Option<Duration> {
        let rate = self.rate()?;
        let owed = ticket.0 - self.lock_and_refill(Some(rate)).paid;
        // Ignore debts below a microsecond, which are rounding errors.
        let due = Duration::from_secs_f64(owed.max(0.0) / rate.get() as f64);
        (due > Duration::from_micros(1)).then(|| due.min(RECHECK_INTERVAL))
    }

    /// Records bytes that have passed and waits until they are paid for. Call this before more bytes pass.
    pub async fn charge_and_wait(&self, bytes: usize) {
        self.charge(bytes);
        self.wait_until_paid().await;
    }

    /// Waits until all bytes that have passed so far are paid for.
    pub async fn wait_until_paid(&self) {
        let ticket = ThrottleTicket(self.account.lock().passed);
        while let Some(wait) = self.ticket_delay(ticket) {
            sleep(wait).await;
        }
    }

    /// Locks the account and brings it up to date.
    fn lock_and_refill(&self, rate: Option<NonZeroU64>) -> MutexGuard<'_, ByteAccount> {
        let mut account = self.account.lock();
        let now = Instant::now();
        let time = now.saturating_duration_since(account.as_of);
        account.paid = rate.map_or(account.passed, |rate| {
            account.paid + bytes_allowed_during(time, rate)
        });
        account.as_of = now;
        account
    }
}

fn bytes_allowed_during(time: Duration, rate: NonZeroU64) -> f64 {
    time.as_secs_f64() * rate.get() as f64
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use chronik_types::broker_config::{FOLLOWER_THROTTLED_RATE, LEADER_THROTTLED_RATE as RATE};
    use chronik_types::cluster_image::ClusterImage;
    use chronik_types::resource_configs::{ResourceEntry, ResourceKind};

    use super::*;

    fn view(bytes_per_second: u64) -> ClusterView {
        let mut image = ClusterImage::default();
        image.settings.reassignment_bytes_per_second = Some(bytes_per_second);
        ClusterView {
            image: Arc::new(image),
            live: true,
            connected: true,
        }
    }

    #[tokio::test]
    async fn a_higher_rate_applies_at_once() {
        let (sender, receiver) = watch::channel(view(1_000));
        let throttle = Arc::new(ReplicationThrottle::new(None, receiver, BrokerId(1), RATE));
        let waits = {
            let throttle = throttle.clone();
            tokio::spawn(async move { throttle.charge_and_wait(1_000_000).await })
        };
        tokio::task::yield_now().await;
        let ticket = throttle.charge(1);
        assert!(
            throttle.ticket_delay(ticket).is_some(),
            "it takes a quarter of an hour"
        );
        sender.send_replace(view(1_000_000_000));
        let limit = Duration::from_secs(20);
        tokio::time::timeout(limit, waits).await.unwrap().unwrap();
        assert_eq!(throttle.ticket_delay(ticket), None);
    }

    #[tokio::test]
    async fn a_throttled_rate_limits_its_own_broker_and_direction() {
        let mut throttled = view(5_000);
        let configs = &mut Arc::make_mut(&mut throttled.image).resource_configs;
        for (broker, rate) in [("1", "1000"), ("2", "9000")] {
            configs.set(ResourceEntry {
                kind: ResourceKind::Broker,
                name: broker.to_owned(),
                configs: [(RATE.to_owned(), rate.to_owned())].into(),
            });
        }
        let (_sender, receiver) = watch::channel(throttled);
        for (broker, config, rate) in [
            (1, RATE, 1_000),
            (1, FOLLOWER_THROTTLED_RATE, 5_000),
            (2, RATE, 5_000),
            (3, RATE, 5_000),
        ] {
            let throttle =
                ReplicationThrottle::new(None, receiver.clone(), BrokerId(broker), config);
            assert_eq!(throttle.rate(), NonZeroU64::new(rate), "{broker} {config}");
            assert_eq!(
                throttle.without_broker_config().rate(),
                NonZeroU64::new(5_000)
            );
        }
    }

    #[tokio::test]
    async fn streams_share_the_rate() {
        let (_sender, view) = watch::channel(view(10_000_000));
        let own = NonZeroU64::new(1_000_000_000);
        let throttle = Arc::new(ReplicationThrottle::new(own, view, BrokerId(1), RATE));
        let began = Instant::now();
        let streams = (0..4).map(|_| {
            let throttle = throttle.clone();
            async move {
                for _ in 0..5 {
                    throttle.charge_and_wait(100_000).await;
                }
            }
        });
        futures::future::join_all(streams).await;
        // 2 MB at 10 MB/s; a busy machine only makes it longer.
        assert!(
            began.elapsed() >= Duration::from_millis(199),
            "{:?}",
            began.elapsed()
        );
    }

    const HOUR: Duration = Duration::from_secs(3600);

    fn hours_owed(throttle: &ReplicationThrottle) -> f64 {
        let account = throttle.lock_and_refill(throttle.rate());
        ((account.passed - account.paid) / bytes_allowed_during(HOUR, throttle.rate().unwrap()))
            .round()
    }

    #[test]
    fn debts_add_up_and_follow_the_own_rate() {
        let throttle = ReplicationThrottle::with_own_rate(NonZeroU64::new(1));
        throttle.charge(2 * 3600);
        let ticket = throttle.charge(5 * 3600);
        throttle.account.lock().as_of -= HOUR;
        throttle.set_rate(NonZeroU64::new(3));
        assert_eq!(hours_owed(&throttle), 2.0);
        throttle.set_rate(None);
        assert_eq!(throttle.ticket_delay(ticket), None);
    }

    #[test]
    fn unused_rate_counts_once_and_only_while_bytes_travel() {
        for (travel, hours) in [(Duration::ZERO, 10.0), (2 * HOUR, 8.0)] {
            let throttle = ReplicationThrottle::with_own_rate(NonZeroU64::new(1));
            throttle.account.lock().as_of -= 24 * HOUR;
            throttle.charge_with_transfer_time(travel, 5 * 3600);
            throttle.charge_with_transfer_time(travel, 5 * 3600);
            assert_eq!(hours_owed(&throttle), hours);
        }
    }

    #[tokio::test]
    async fn no_limit_does_not_wait() {
        let throttle = ReplicationThrottle::with_own_rate(None);
        let passed = throttle.charge_and_wait(usize::MAX);
        let limit = Duration::from_secs(20);
        tokio::time::timeout(limit, passed).await.unwrap();
    }
}
