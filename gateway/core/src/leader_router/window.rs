//! Bounds the in-flight requests on the streams to a broker, in total and for each partition.
//!
//! Invariants: requests that do not fit wait in order and are never refused. A partition takes an eighth of the window,
//! or up to a quarter if its round trip is long, so a slow one leaves capacity for the others. A request larger than a
//! limit takes all of it. Multi-partition requests leave half of that eighth to single-partition requests. A quarter of
//! the window is reserved for responsive partitions, however many others are stalled, and a sixteenth for their small
//! requests.

use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::time::{Duration, Instant};

use chronik_types::id_map::IdMap;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::sleep;

/// Bytes are counted in this unit, because a semaphore counts in 32 bits.
const UNIT_BYTES: usize = 1024;
/// Every request counts for at least this much, which bounds the number of small ones.
pub const REQUEST_BYTES_MIN: usize = 16 * 1024;
const PARTITION_SHARE: usize = 8;
/// A partition's share grows up to twice that, so as to allow this rate: 512 MiB per second.
const PARTITION_UNITS_PER_MS: usize = 524;
const RESERVE_SHARE: usize = 4;
const SMALL_SHARE: usize = 16;
const SMALL_BYTES_MAX: usize = 64 * 1024;
/// A partition is slow if it has requests in flight and none has ended for this long.
const SLOW_AFTER: Duration = Duration::from_millis(200);

pub struct InFlightWindow {
    general: ByteSemaphore,
    /// The reserve for responsive partitions, which give it back soon.
    reserve: ByteSemaphore,
    /// The same for small requests, which would queue behind bulk there.
    small: ByteSemaphore,
    partitions: Arc<PartitionWindows>,
}

/// A request's share of the window, released when dropped.
pub struct WindowPermit {
    _permit: OwnedSemaphorePermit,
    _partition_permits: Vec<PartitionPermit>,
}

/// The window is closed, because the first stream has broken.
#[derive(Debug, PartialEq, Eq)]
pub struct WindowClosed;

#[derive(Clone)]
struct ByteSemaphore {
    free: Arc<Semaphore>,
    units_max: usize,
}

impl ByteSemaphore {
    fn new(units_max: usize) -> ByteSemaphore {
        let units_max = units_max.clamp(1, Semaphore::MAX_PERMITS.min(u32::MAX as usize));
        let free = Arc::new(Semaphore::new(units_max));
        ByteSemaphore { free, units_max }
    }

    /// Units for a request of this size. A request that is larger than the bound takes all of it.
    fn units_for_bytes(&self, bytes: usize) -> u32 {
        let units = window_units_for_bytes(bytes).min(self.units_max);
        u32::try_from(units).expect("a bound fits 32 bits")
    }

    async fn acquire(&self, bytes: usize) -> Result<OwnedSemaphorePermit, WindowClosed> {
        let taken = self
            .free
            .clone()
            .acquire_many_owned(self.units_for_bytes(bytes));
        taken.await.map_err(|_| WindowClosed)
    }

    /// Takes nothing of the last half. That is in use while others wait, so none of them is overtaken.
    fn try_acquire_from_first_half(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let units = self.units_for_bytes(bytes);
        let left = self.free.available_permits().checked_sub(units as usize)?;
        if left < self.units_max / 2 {
            return None;
        }
        self.try_acquire(bytes)
    }

    /// Overtakes no waiter, since those take all permits that are free.
    fn try_acquire(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let units = self.units_for_bytes(bytes);
        self.free.clone().try_acquire_many_owned(units).ok()
    }
}

fn window_units_for_bytes(bytes: usize) -> usize {
    bytes.max(REQUEST_BYTES_MIN).div_ceil(UNIT_BYTES)
}

/// The windows of the partitions that have requests.
struct PartitionWindows {
    by_group: Mutex<IdMap<u64, PartitionWindow>>,
    units_max: usize,
}

struct PartitionWindow {
    semaphore: ByteSemaphore,
    /// Requests that are in flight or wait.
    requests: usize,
    in_flight: usize,
    /// When a request last ended. Before that, when the first one got in flight.
    last_progress: Instant,
    /// The shortest time that a request has taken. It includes replication, and the least waiting.
    round_trip: Option<Duration>,
    /// The units that `semaphore` has beyond its `units_max`.
    extra_units: usize,
}

impl PartitionWindow {
    /// Fits the share to the round trip. It shrinks by keeping back the permits that the request had `taken`.
    fn complete_request(&mut self, took: Duration, taken: &mut OwnedSemaphorePermit) {
        let round_trip = self.round_trip.map_or(took, |shortest| shortest.min(took));
        self.round_trip = Some(round_trip);
        self.last_progress = Instant::now();
        self.in_flight -= 1;
        let least = self.semaphore.units_max;
        let desired = (round_trip.as_millis() as usize * PARTITION_UNITS_PER_MS)
            .clamp(least, 2 * least)
            - least;
        if desired >= self.extra_units {
            self.semaphore.free.add_permits(desired - self.extra_units);
            self.extra_units = desired;
        } else if let Some(kept) = taken.split(taken.num_permits().min(self.extra_units - desired))
        {
            self.extra_units -= kept.num_permits();
            kept.forget();
        }
    }

    fn is_slow(&self) -> bool {
        self.in_flight > 0 && self.last_progress.elapsed() >= SLOW_AFTER
    }

    /// Whether a further request will most likely end soon.
    fn is_responsive(&self) -> bool {
        self.in_flight == 0 || (self.round_trip.is_some() && !self.is_slow())
    }
}

impl PartitionWindows {
    fn lock(&self) -> MutexGuard<'_, IdMap<u64, PartitionWindow>> {
        self.by_group.lock()
    }
}

/// A request's share of what may be in flight into one partition, released when dropped.
pub struct PartitionPermit {
    partitions: Arc<PartitionWindows>,
    raft_group_id: u64,
    permit: Option<OwnedSemaphorePermit>,
    in_flight_since: Option<Instant>,
}

impl PartitionPermit {
    /// Counts a request for the partition, which has no permit yet.
    fn register_waiter(
        partitions: &Arc<PartitionWindows>,
        raft_group_id: u64,
    ) -> (PartitionPermit, ByteSemaphore) {
        let mut by_group = partitions.lock();
        let partition_window = by_group
            .entry(raft_group_id)
            .or_insert_with(|| PartitionWindow {
                semaphore: ByteSemaphore::new(partitions.units_max),
                requests: 0,
                in_flight: 0,
                last_progress: Instant::now(),
                round_trip: None,
                extra_units: 0,
            });
        partition_window.requests += 1;
        let permit = PartitionPermit {
            partitions: partitions.clone(),
            raft_group_id,
            permit: None,
            in_flight_since: None,
        };
        (permit, partition_window.semaphore.clone())
    }

    fn is_responsive(&self) -> bool {
        let partitions = self.partitions.lock();
        let partition_window = partitions.get(&self.raft_group_id);
        partition_window.is_none_or(PartitionWindow::is_responsive)
    }

    fn mark_in_flight(&mut self) {
        if let Some(partition_window) = self.partitions.lock().get_mut(&self.raft_group_id) {
            if partition_window.in_flight == 0 {
                partition_window.last_progress = Instant::now();
            }
            partition_window.in_flight += 1;
            self.in_flight_since = Some(Instant::now());
        }
    }
}

impl Drop for PartitionPermit {
    fn drop(&mut self) {
        if let Entry::Occupied(mut partition_window) =
            self.partitions.lock().entry(self.raft_group_id)
        {
            if let (Some(since), Some(taken)) = (self.in_flight_since, &mut self.permit) {
                partition_window
                    .get_mut()
                    .complete_request(since.elapsed(), taken);
            }
            partition_window.get_mut().requests -= 1;
            if partition_window.get().requests == 0 {
                partition_window.remove();
            }
        }
    }
}

impl InFlightWindow {
    pub fn new(bytes_max: usize) -> InFlightWindow {
        let units = bytes_max.div_ceil(UNIT_BYTES);
        let partitions = PartitionWindows {
            by_group: Mutex::default(),
            units_max: units / PARTITION_SHARE,
        };
        let (reserve, small) = (units / RESERVE_SHARE, units / SMALL_SHARE);
        InFlightWindow {
            general: ByteSemaphore::new(units - reserve - small),
            reserve: ByteSemaphore::new(reserve),
            small: ByteSemaphore::new(small),
            partitions: Arc::new(partitions),
        }
    }

    pub fn is_partition_slow(&self, raft_group_id: u64) -> bool {
        let partitions = self.partitions.lock();
        partitions
            .get(&raft_group_id)
            .is_some_and(PartitionWindow::is_slow)
    }

    /// Takes a partition's permit for a request that also goes to other partitions. The request keeps it until the
    /// slowest of them has responded. Returns `None` if such requests have used their half, or if the partition is
    /// slow.
    pub fn try_acquire_shared_permit(
        &self,
        raft_group_id: u64,
        bytes: usize,
    ) -> Option<PartitionPermit> {
        if self.is_partition_slow(raft_group_id) {
            return None;
        }
        let (mut permit, semaphore) =
            PartitionPermit::register_waiter(&self.partitions, raft_group_id);
        permit.permit = Some(semaphore.try_acquire_from_first_half(bytes)?);
        Some(permit)
    }

    /// Waits for a partition's permit for a request that goes to no other partition. So no permit is held in one
    /// partition while a request waits for another.
    pub async fn acquire_partition_permit(
        &self,
        raft_group_id: u64,
        bytes: usize,
    ) -> Result<PartitionPermit, WindowClosed> {
        // Counted from here on, and given back even if this future is dropped while it waits.
        let (mut permit, semaphore) =
            PartitionPermit::register_waiter(&self.partitions, raft_group_id);
        permit.permit = Some(semaphore.acquire(bytes).await?);
        Ok(permit)
    }

    /// Waits until a request of this size fits into the window. `partition_permits` are its shares of its partitions'
    /// windows.
    pub async fn acquire(
        &self,
        bytes: usize,
        mut partition_permits: Vec<PartitionPermit>,
    ) -> Result<WindowPermit, WindowClosed> {
        let taken = match self.general.try_acquire(bytes) {
            Some(taken) => taken,
            // Boxed, so that other requests do not need more memory for it.
            None => Box::pin(self.wait_for_bytes(bytes, &partition_permits)).await?,
        };
        partition_permits
            .iter_mut()
            .for_each(PartitionPermit::mark_in_flight);
        Ok(WindowPermit {
            _permit: taken,
            _partition_permits: partition_permits,
        })
    }

    async fn wait_for_bytes(
        &self,
        bytes: usize,
        partition_permits: &[PartitionPermit],
    ) -> Result<OwnedSemaphorePermit, WindowClosed> {
        // This future keeps its position in the queue while the loop checks again.
        let general = self.general.acquire(bytes);
        tokio::pin!(general);
        loop {
            let fits = window_units_for_bytes(bytes) <= self.reserve.units_max;
            let may_use_reserve =
                fits && partition_permits.iter().all(PartitionPermit::is_responsive);
            let is_small =
                bytes <= SMALL_BYTES_MAX && window_units_for_bytes(bytes) <= self.small.units_max;
            tokio::select! {
                biased;
                taken = &mut general => return taken,
                taken = self.reserve.acquire(bytes), if may_use_reserve => return taken,
                taken = self.small.acquire(bytes), if may_use_reserve && is_small => return taken,
                () = sleep(SLOW_AFTER) => {}
            }
        }
    }

    /// Ends all waits with `WindowClosed`.
    pub fn close(&self) {
        self.general.free.close();
        self.reserve.free.close();
        self.small.free.close();
        for partition_window in self.partitions.lock().values() {
            partition_window.semaphore.free.close();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use futures::future::join;
    use tokio::task::unconstrained;
    use tokio::time::timeout;

    use super::*;

    const MIB: usize = 1024 * 1024;
    const LIMIT: Duration = Duration::from_secs(10);

    /// Lets a request to one partition enter.
    async fn enter(
        window: &InFlightWindow,
        bytes: usize,
        raft_group_id: u64,
    ) -> Result<WindowPermit, WindowClosed> {
        let permit = window
            .acquire_partition_permit(raft_group_id, bytes)
            .await?;
        window.acquire(bytes, vec![permit]).await
    }

    #[tokio::test]
    async fn a_slow_partition_leaves_capacity_for_the_others() {
        let window = InFlightWindow::new(8 * MIB);
        let slow = enter(&window, MIB, 1).await.unwrap();
        let mut next = Box::pin(enter(&window, 1, 1));
        assert!(
            (&mut next).now_or_never().is_none(),
            "partition 1 has used its share"
        );
        let mut others = Vec::new();
        for group in 2..8 {
            let other = enter(&window, MIB, group).now_or_never();
            others.push(other.expect("there is room").unwrap());
        }
        let mut last = Box::pin(enter(&window, MIB, 9));
        assert!((&mut last).now_or_never().is_none(), "the window is full");
        assert!(
            enter(&window, 1000, 10).now_or_never().is_some(),
            "but not for a small request"
        );
        drop(others);
        assert!(last.now_or_never().is_some());
        drop(slow);
        assert!(next.now_or_never().is_some());
        assert!(
            window.partitions.lock().is_empty(),
            "unused partitions cost nothing"
        );
    }

    #[tokio::test]
    async fn stopped_partitions_leave_room_for_one_that_answers() {
        let window = InFlightWindow::new(64 * MIB);
        // As much as fits into each of them, and nothing of it ends.
        let mut stopped = Vec::new();
        for group in 1..=200 {
            // Otherwise tokio makes a task wait that has done a lot without a pause.
            let next = || unconstrained(enter(&window, REQUEST_BYTES_MIN, group)).now_or_never();
            while let Some(entered) = next() {
                stopped.push(entered.unwrap());
            }
        }
        assert!(stopped.len() * REQUEST_BYTES_MIN > 44 * MIB);
        let first = enter(&window, MIB, 0).now_or_never();
        let mut last = first.expect("there is room").unwrap();
        for _ in 0..100 {
            // The next request is there before the last one ends.
            let next = join(enter(&window, MIB, 0), async move { drop(last) });
            last = timeout(LIMIT, next)
                .await
                .expect("there is room")
                .0
                .unwrap();
        }
    }

    #[tokio::test]
    async fn requests_to_several_partitions_leave_room_for_those_to_one() {
        let window = InFlightWindow::new(8 * MIB);
        let mut shared = Vec::new();
        while let Some(permit) = window.try_acquire_shared_permit(1, MIB / 8) {
            shared.push(permit);
        }
        assert_eq!(shared.len(), 4);
        let alone = enter(&window, MIB / 2, 1).now_or_never();
        let alone = alone.expect("half is left").unwrap();
        drop(shared);
        // Large requests do not starve: while one waits, it collects what becomes free.
        let mut large = Box::pin(enter(&window, MIB, 1));
        assert!((&mut large).now_or_never().is_none());
        assert!(window.try_acquire_shared_permit(1, 1).is_none());
        drop(alone);
        assert!(large.now_or_never().is_some());
    }

    #[tokio::test]
    async fn the_share_of_a_partition_follows_its_round_trip() {
        let window = InFlightWindow::new(64 * MIB);
        let (_room, semaphore) = PartitionPermit::register_waiter(&window.partitions, 1);
        let mut partitions = window.partitions.lock();
        let partition_window = partitions.get_mut(&1).unwrap();
        let mut mebibytes = Vec::new();
        for round_trip_ms in [100, 24, 1, 100, 100] {
            let next = || unconstrained(semaphore.acquire(MIB)).now_or_never()?.ok();
            let mut under_way = Vec::from_iter(std::iter::from_fn(next));
            for taken in &mut under_way {
                partition_window.in_flight += 1;
                partition_window.complete_request(Duration::from_millis(round_trip_ms), taken);
            }
            mebibytes.push(under_way.len());
        }
        assert_eq!(
            mebibytes,
            [8, 16, 12, 8, 8],
            "a queue at the broker does not count"
        );
    }

    #[tokio::test]
    async fn an_oversized_request_is_sent_alone() {
        let window = InFlightWindow::new(MIB);
        let large = enter(&window, 100 * MIB, 1).now_or_never();
        assert!(large.is_some_and(|entered| entered.is_ok()));
    }

    #[tokio::test]
    async fn closing_ends_every_wait() {
        let window = InFlightWindow::new(8 * MIB);
        let _first = enter(&window, MIB, 1).await;
        let mut waits = Box::pin(enter(&window, MIB, 1));
        assert!((&mut waits).now_or_never().is_none());
        window.close();
        assert!(waits.await.is_err_and(|closed| closed == WindowClosed));
        assert!(enter(&window, MIB, 2).await.is_err());
    }
}
