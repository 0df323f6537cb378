//! Bounds the unanswered requests on the streams to a broker, in total and for each partition.
//!
//! Invariants: requests that do not fit wait in order and are never refused. A partition takes an eighth of the window,
//! or up to a quarter if its round trip is long, so a slow one leaves room for the others. A request larger than a
//! limit takes all of it. Multi-partition requests leave half of that eighth to single-partition requests. A quarter of
//! the window is reserved for responsive partitions, however many others are stalled, and a sixteenth for their small
//! requests.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::time::{Duration, Instant};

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
/// A partition is slow if it has requests under way and none has ended for this long.
const SLOW_AFTER: Duration = Duration::from_millis(200);

pub struct InFlightWindow {
    general: Bound,
    /// For partitions that answer. They give it back soon.
    reserve: Bound,
    /// The same for small requests, which would queue behind bulk there.
    small: Bound,
    partitions: Arc<Partitions>,
}

/// A request's share of the window, released when dropped.
pub struct WindowPermit {
    _taken: OwnedSemaphorePermit,
    _rooms: Vec<PartitionPermit>,
}

/// The window is closed, because the first stream has broken.
#[derive(Debug, PartialEq, Eq)]
pub struct Closed;

#[derive(Clone)]
struct Bound {
    free: Arc<Semaphore>,
    units_max: usize,
}

impl Bound {
    fn new(units_max: usize) -> Bound {
        let units_max = units_max.clamp(1, Semaphore::MAX_PERMITS.min(u32::MAX as usize));
        let free = Arc::new(Semaphore::new(units_max));
        Bound { free, units_max }
    }

    /// Units for a request of this size. A request that is larger than the bound takes all of it.
    fn units(&self, bytes: usize) -> u32 {
        let units = units_of(bytes).min(self.units_max);
        u32::try_from(units).expect("a bound fits 32 bits")
    }

    async fn take(&self, bytes: usize) -> Result<OwnedSemaphorePermit, Closed> {
        let taken = self.free.clone().acquire_many_owned(self.units(bytes));
        taken.await.map_err(|_| Closed)
    }

    /// Takes nothing of the last half. That is in use while others wait, so none of them is overtaken.
    fn take_of_first_half(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let units = self.units(bytes);
        let left = self.free.available_permits().checked_sub(units as usize)?;
        if left < self.units_max / 2 {
            return None;
        }
        self.free.clone().try_acquire_many_owned(units).ok()
    }
}

fn units_of(bytes: usize) -> usize {
    bytes.max(REQUEST_BYTES_MIN).div_ceil(UNIT_BYTES)
}

/// Bounds of the partitions that have requests.
struct Partitions {
    by_group: Mutex<HashMap<u64, Used>>,
    units_max: usize,
}

struct Used {
    bound: Bound,
    /// Requests that are under way or wait.
    requests: usize,
    under_way: usize,
    /// When a request last ended. Before that, when the first one got under way.
    progress: Instant,
    /// The shortest time that a request has taken. It includes replication, and the least waiting.
    round_trip: Option<Duration>,
    /// What `bound` has beyond its `units_max`.
    extra_units: usize,
}

impl Used {
    /// Fits the share to the round trip. It shrinks by keeping back what the request had `taken`.
    fn answered(&mut self, took: Duration, taken: &mut OwnedSemaphorePermit) {
        let round_trip = self.round_trip.map_or(took, |shortest| shortest.min(took));
        self.round_trip = Some(round_trip);
        self.progress = Instant::now();
        self.under_way -= 1;
        let least = self.bound.units_max;
        let wanted = (round_trip.as_millis() as usize * PARTITION_UNITS_PER_MS)
            .clamp(least, 2 * least)
            - least;
        if wanted >= self.extra_units {
            self.bound.free.add_permits(wanted - self.extra_units);
            self.extra_units = wanted;
        } else if let Some(kept) = taken.split(taken.num_permits().min(self.extra_units - wanted)) {
            self.extra_units -= kept.num_permits();
            kept.forget();
        }
    }

    fn is_slow(&self) -> bool {
        self.under_way > 0 && self.progress.elapsed() >= SLOW_AFTER
    }

    /// Whether a further request will most likely end soon.
    fn answers(&self) -> bool {
        self.under_way == 0 || (self.round_trip.is_some() && !self.is_slow())
    }
}

impl Partitions {
    fn lock(&self) -> MutexGuard<'_, HashMap<u64, Used>> {
        self.by_group.lock()
    }
}

/// A request's share of what may be under way into one partition, released when dropped.
pub struct PartitionPermit {
    partitions: Arc<Partitions>,
    raft_group_id: u64,
    taken: Option<OwnedSemaphorePermit>,
    under_way_since: Option<Instant>,
}

impl PartitionPermit {
    /// Counts a request for the partition, which has no room yet.
    fn waiting(partitions: &Arc<Partitions>, raft_group_id: u64) -> (PartitionPermit, Bound) {
        let mut by_group = partitions.lock();
        let used = by_group.entry(raft_group_id).or_insert_with(|| Used {
            bound: Bound::new(partitions.units_max),
            requests: 0,
            under_way: 0,
            progress: Instant::now(),
            round_trip: None,
            extra_units: 0,
        });
        used.requests += 1;
        let room = PartitionPermit {
            partitions: partitions.clone(),
            raft_group_id,
            taken: None,
            under_way_since: None,
        };
        (room, used.bound.clone())
    }

    fn answers(&self) -> bool {
        let partitions = self.partitions.lock();
        let used = partitions.get(&self.raft_group_id);
        used.is_none_or(Used::answers)
    }

    fn get_under_way(&mut self) {
        if let Some(used) = self.partitions.lock().get_mut(&self.raft_group_id) {
            if used.under_way == 0 {
                used.progress = Instant::now();
            }
            used.under_way += 1;
            self.under_way_since = Some(Instant::now());
        }
    }
}

impl Drop for PartitionPermit {
    fn drop(&mut self) {
        if let Entry::Occupied(mut used) = self.partitions.lock().entry(self.raft_group_id) {
            if let (Some(since), Some(taken)) = (self.under_way_since, &mut self.taken) {
                used.get_mut().answered(since.elapsed(), taken);
            }
            used.get_mut().requests -= 1;
            if used.get().requests == 0 {
                used.remove();
            }
        }
    }
}

impl InFlightWindow {
    pub fn new(bytes_max: usize) -> InFlightWindow {
        let units = bytes_max.div_ceil(UNIT_BYTES);
        let partitions = Partitions {
            by_group: Mutex::default(),
            units_max: units / PARTITION_SHARE,
        };
        let (reserve, small) = (units / RESERVE_SHARE, units / SMALL_SHARE);
        InFlightWindow {
            general: Bound::new(units - reserve - small),
            reserve: Bound::new(reserve),
            small: Bound::new(small),
            partitions: Arc::new(partitions),
        }
    }

    pub fn is_slow(&self, raft_group_id: u64) -> bool {
        let partitions = self.partitions.lock();
        partitions.get(&raft_group_id).is_some_and(Used::is_slow)
    }

    /// Takes a partition's room for a request that also goes to others. The request keeps it until the slowest of them
    /// has answered. `None`: such requests have used their half, or the partition is slow.
    pub fn shared_room(&self, raft_group_id: u64, bytes: usize) -> Option<PartitionPermit> {
        if self.is_slow(raft_group_id) {
            return None;
        }
        let (mut room, bound) = PartitionPermit::waiting(&self.partitions, raft_group_id);
        room.taken = Some(bound.take_of_first_half(bytes)?);
        Some(room)
    }

    /// Waits for a partition's room for a request that goes to no other. So no room is held in one partition while a
    /// request waits for another.
    pub async fn room(&self, raft_group_id: u64, bytes: usize) -> Result<PartitionPermit, Closed> {
        // Counted from here on, and given back even if this future is dropped while it waits.
        let (mut room, bound) = PartitionPermit::waiting(&self.partitions, raft_group_id);
        room.taken = Some(bound.take(bytes).await?);
        Ok(room)
    }

    /// Waits until a request of this size fits into the window. `rooms`: what it has taken in its partitions.
    pub async fn enter(
        &self,
        bytes: usize,
        mut rooms: Vec<PartitionPermit>,
    ) -> Result<WindowPermit, Closed> {
        let taken = self.take(bytes, &rooms).await?;
        rooms.iter_mut().for_each(PartitionPermit::get_under_way);
        Ok(WindowPermit {
            _taken: taken,
            _rooms: rooms,
        })
    }

    async fn take(
        &self,
        bytes: usize,
        rooms: &[PartitionPermit],
    ) -> Result<OwnedSemaphorePermit, Closed> {
        // Keeps its place in the queue while the loop looks again.
        let general = self.general.take(bytes);
        tokio::pin!(general);
        loop {
            let fits = units_of(bytes) <= self.reserve.units_max;
            let may_use_reserve = fits && rooms.iter().all(PartitionPermit::answers);
            let is_small = bytes <= SMALL_BYTES_MAX && units_of(bytes) <= self.small.units_max;
            tokio::select! {
                biased;
                taken = &mut general => return taken,
                taken = self.reserve.take(bytes), if may_use_reserve => return taken,
                taken = self.small.take(bytes), if may_use_reserve && is_small => return taken,
                () = sleep(SLOW_AFTER) => {}
            }
        }
    }

    /// Ends all waits with `Closed`.
    pub fn close(&self) {
        self.general.free.close();
        self.reserve.free.close();
        self.small.free.close();
        for used in self.partitions.lock().values() {
            used.bound.free.close();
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
    ) -> Result<WindowPermit, Closed> {
        let room = window.room(raft_group_id, bytes).await?;
        window.enter(bytes, vec![room]).await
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
            while let Some(place) = next() {
                stopped.push(place.unwrap());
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
        while let Some(room) = window.shared_room(1, MIB / 8) {
            shared.push(room);
        }
        assert_eq!(shared.len(), 4);
        let alone = enter(&window, MIB / 2, 1).now_or_never();
        let alone = alone.expect("half is left").unwrap();
        drop(shared);
        // Large requests do not starve: while one waits, it collects what becomes free.
        let mut large = Box::pin(enter(&window, MIB, 1));
        assert!((&mut large).now_or_never().is_none());
        assert!(window.shared_room(1, 1).is_none());
        drop(alone);
        assert!(large.now_or_never().is_some());
    }

    #[tokio::test]
    async fn the_share_of_a_partition_follows_its_round_trip() {
        let window = InFlightWindow::new(64 * MIB);
        let (_room, bound) = PartitionPermit::waiting(&window.partitions, 1);
        let mut partitions = window.partitions.lock();
        let used = partitions.get_mut(&1).unwrap();
        let mut mebibytes = Vec::new();
        for round_trip_ms in [100, 24, 1, 100, 100] {
            let next = || unconstrained(bound.take(MIB)).now_or_never()?.ok();
            let mut under_way = Vec::from_iter(std::iter::from_fn(next));
            for taken in &mut under_way {
                used.under_way += 1;
                used.answered(Duration::from_millis(round_trip_ms), taken);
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
        assert!(waits.await.is_err_and(|closed| closed == Closed));
        assert!(enter(&window, MIB, 2).await.is_err());
    }
}
