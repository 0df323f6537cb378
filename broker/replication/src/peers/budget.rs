//! Bounds the memory of the unanswered appends to one peer.
//!
//! Invariant: small and medium appends each have a reserve, so they never wait behind larger ones.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::turns::SizeClass;

/// Counted for each append in addition to its payload, which limits the number of appends too.
const APPEND_OVERHEAD: usize = 512;

pub struct LinkBudget {
    common: Part,
    small: Part,
    medium: Part,
}

struct Part {
    free: Arc<Semaphore>,
    size_bytes: usize,
}

impl LinkBudget {
    pub fn new(size_bytes: usize) -> LinkBudget {
        let part = |size_bytes| Part {
            free: Arc::new(Semaphore::new(size_bytes)),
            size_bytes,
        };
        let reserve = size_bytes / 32;
        LinkBudget {
            common: part(size_bytes - 2 * reserve),
            small: part(reserve),
            medium: part(reserve),
        }
    }

    pub fn common_bytes(&self) -> usize {
        self.common.size_bytes
    }

    /// Takes bytes for one append, until the permit is dropped.
    pub async fn take(&self, size: usize) -> OwnedSemaphorePermit {
        let reserve = match SizeClass::of(size) {
            SizeClass::Small => &self.small,
            SizeClass::Medium => &self.medium,
            SizeClass::Large => return self.common.take(size).await,
        };
        tokio::select! {
            biased;
            permit = self.common.take(size) => permit,
            permit = reserve.take(size) => permit,
        }
    }
}

impl Part {
    async fn take(&self, size: usize) -> OwnedSemaphorePermit {
        let bytes =
            u32::try_from((size + APPEND_OVERHEAD).min(self.size_bytes)).unwrap_or(u32::MAX);
        let permit = self.free.clone().acquire_many_owned(bytes).await;
        permit.expect("the semaphore is never closed")
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn smaller_appends_pass_larger_ones_that_wait_and_all_stay_within_the_budget() {
        let budget = LinkBudget::new(8 << 20);
        let (mut held, mut waiting) = (Vec::new(), Vec::new());
        for size in [1 << 20, 16_000, 100] {
            let before = held.len();
            held.extend(std::iter::from_fn(|| budget.take(size).now_or_never()));
            assert!(held.len() > before, "{size}");
            let mut next = Box::pin(budget.take(size));
            assert!((&mut next).now_or_never().is_none());
            waiting.push(next);
        }
        assert!(
            held.iter()
                .map(OwnedSemaphorePermit::num_permits)
                .sum::<usize>()
                <= 8 << 20
        );
        drop(held);
        assert!(
            waiting
                .into_iter()
                .all(|next| next.now_or_never().is_some())
        );
    }
}
