//! Saves the images that controllers send, and the last one when the process stops.
//!
//! Invariant: changes of topics and members cause about `BYTES_PER_SECOND` of writes at most, however many there are.

use std::sync::Arc;
use std::time::Duration;

use chronik_telemetry::log_limit::ReminderLogLimit;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::members::MemberId;
use chronik_types::resource_configs::ResourceKind::{Acl, Credentials, GroupRole, Logouts, Role};
use tokio::time::{Instant, sleep, sleep_until};
use tracing::warn;

use super::{ClientState, ClusterView};
use crate::image_file;

/// Time from a change of the image until it is saved, so that several changes take one write.
const SAVE_DELAY: Duration = Duration::from_millis(200);
/// A failed save is repeated, since the folder's level is saved with the image.
const RETRY_DELAY: Duration = Duration::from_secs(2);
const BYTES_PER_SECOND: u64 = 500_000;

pub(super) async fn save_images(inner: Arc<ClientState>) {
    let mut view = inner.view.subscribe();
    let mut due = Instant::now();
    let failures = ReminderLogLimit::default();
    while !inner.stop.is_cancelled() {
        let saved = inner.saved_image.get();
        let is_new = |view: &ClusterView| view.live && view.image.revision != saved.revision;
        let next = async {
            drop(view.wait_for(is_new).await);
            tokio::select! {
                _ = view.wait_for(|view| is_save_urgent(&saved, &view.image)) => {}
                () = inner.saved_image.wait_for_save_request() => {}
                () = sleep_until(due) => {}
            }
            sleep(SAVE_DELAY).await;
        };
        inner.stop.run_until_cancelled(next).await;
        let last = inner.view.borrow().clone();
        if !is_new(&last) {
            continue;
        }
        let (saver, image) = (inner.clone(), last.image.clone());
        let save = move || {
            saver.save_image(&last.image)?;
            image_file::size_bytes(&saver.data_dir)
        };
        match tokio::task::spawn_blocking(save).await {
            Ok(Ok(size_bytes)) => {
                inner.saved_image.set(image);
                due = Instant::now() + delay_after_save(size_bytes);
            }
            Ok(Err(error)) => {
                if failures.admit_now() {
                    warn!(%error, "cannot save the cluster image; check data-dir");
                }
                inner.stop.run_until_cancelled(sleep(RETRY_DELAY)).await;
            }
            Err(_) => return,
        }
    }
}

fn delay_after_save(size_bytes: u64) -> Duration {
    Duration::from_millis(size_bytes * 1000 / BYTES_PER_SECOND).saturating_sub(SAVE_DELAY)
}

/// Whether a start from `saved` could grant revoked rights, miss the controllers, or misjudge the data folder.
fn is_save_urgent(saved: &ClusterImage, now: &ClusterImage) -> bool {
    let has_changed = |kind| {
        !now.resource_configs
            .has_same_resources(kind, &saved.resource_configs)
    };
    now.level() != saved.level()
        || now.restores != saved.restores
        || now.controllers != saved.controllers
        || now
            .controllers
            .keys()
            .map(|id| MemberId::Controller(*id))
            .any(|id| now.announced_ip(id) != saved.announced_ip(id))
        || [Acl, Credentials, Role, GroupRole, Logouts]
            .into_iter()
            .any(has_changed)
}

#[cfg(test)]
mod tests {
    use chronik_types::cluster_level::ClusterLevel;
    use chronik_types::facts::ClusterFact;
    use chronik_types::resource_configs::ResourceEntry;

    use super::*;

    #[test]
    fn only_a_large_image_is_followed_by_a_pause() {
        assert_eq!(delay_after_save(100_000), Duration::ZERO);
        assert_eq!(
            delay_after_save(10_000_000) + SAVE_DELAY,
            Duration::from_secs(20)
        );
    }

    #[test]
    fn rights_and_the_level_do_not_wait_for_the_pause() {
        let saved = ClusterImage::default();
        assert!(!is_save_urgent(
            &saved,
            &ClusterImage {
                revision: 9,
                ..saved.clone()
            }
        ));
        let mut raised = saved.clone();
        raised.set_fact(ClusterFact::Level(ClusterLevel::TOP));
        assert!(is_save_urgent(&saved, &raised));
        for kind in [Role, GroupRole, Logouts] {
            let mut changed = saved.clone();
            changed
                .resource_configs
                .set(ResourceEntry::with_value(kind, "reader", "read"));
            assert!(is_save_urgent(&saved, &changed), "{kind:?}");
        }
    }
}
