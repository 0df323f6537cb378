//! Finds out which cluster level the members support.
//!
//! Invariant: the level rises only when every controller, and every registered broker and gateway, has reported that it
//! supports the new one. A member that does not answer blocks it.

use std::time::Duration;

use chronik_types::cluster_level::ClusterLevel;
use futures::future::join_all;
use uuid::Uuid;

use crate::command::Founding;
use crate::controller::Controller;
use crate::raft;

/// How often the first leader asks for the levels of controllers that do not answer, and the pause in between.
const FOUNDING_ATTEMPTS: usize = 10;
const FOUNDING_PAUSE: Duration = Duration::from_millis(200);

/// A new cluster starts at the top level. `None`: the cluster exists, or a controller may be of an earlier release.
pub async fn founding(controller: &Controller) -> Option<Founding> {
    if !controller.image().cluster_id.is_empty() || controller.feed().is_held_back() {
        return None;
    }
    for _ in 0..FOUNDING_ATTEMPTS {
        let levels = controller_levels(controller).await.into_iter();
        if let Some(lowest) = levels.map(|(_, level)| level).min().flatten() {
            return (lowest >= ClusterLevel::V0_2).then(|| Founding {
                founding_id: Uuid::new_v4(),
                level: lowest,
            });
        }
        tokio::time::sleep(FOUNDING_PAUSE).await;
    }
    tracing::warn!(
        "a controller does not answer, so the new cluster needs `chronik cluster upgrade finalize`"
    );
    None
}

/// The highest level of each controller; `None` if it does not answer.
async fn controller_levels(controller: &Controller) -> Vec<(u64, Option<ClusterLevel>)> {
    let own_id = controller.config().controller_id;
    let level_of = async |id| {
        if id == own_id {
            return Some(ClusterLevel::TOP);
        }
        let answer = raft::describe(controller.peers().channel(id)?, own_id, id).await;
        Some(ClusterLevel::reported(answer.ok()?.rules))
    };
    let ids: Vec<u64> = controller
        .config()
        .group()
        .iter()
        .map(|one| one.id)
        .collect();
    let levels = join_all(ids.iter().copied().map(level_of)).await;
    ids.into_iter().zip(levels).collect()
}
