//! Finds out whether the controllers are behind their brokers, or have been replaced by restored ones.
//!
//! Invariant: a leader counts as behind only after a barrier, so a lag in applying is never taken for lost metadata.
//! From then on it changes nothing: it would give out the same revisions and ids again (docs/design/restores.md).

use std::time::Duration;

use chronik_controller_metadata::apply::RESTORE_STEP;
use chronik_controller_metadata::command::Command;
use chronik_controller_metadata::error;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::BrokerId;
use tonic::Status;
use uuid::Uuid;

use crate::controller::ControllerHandle;

/// A follower may apply a change, and send it to a broker, a moment before the leader applies it.
const APPLY_WAIT: Duration = Duration::from_millis(100);
/// Members that have been silent for this long are asked for their history, and then again at this interval.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns when the leader has applied all that was committed before the call. It writes nothing.
pub async fn read_barrier(controller: &ControllerHandle) -> Result<(), Status> {
    let behind = controller.lock_stale_reason().clone();
    if let Some(why) = behind {
        return Err(Status::unavailable(why));
    }
    match controller.node().confirm_leadership().await {
        true => Ok(()),
        false => Err(Status::unavailable(
            "no majority has confirmed that this controller leads",
        )),
    }
}

/// For the leader. Refuses a broker that has seen a revision which these controllers have never had: a higher one than
/// theirs, or one of another `leadership`.
pub async fn check_broker_revision(
    controller: &ControllerHandle,
    broker_id: BrokerId,
    revision: u64,
    leadership: &[u8],
) -> Result<(), Status> {
    if revision > controller.image().revision
        && !controller.wait_for_revision(revision, APPLY_WAIT).await
    {
        catch_up(controller, revision).await?;
    }
    let image = controller.image();
    let theirs = if revision > image.revision {
        format!("they have {}", image.revision)
    } else if has_diverged(&image, revision, leadership) {
        "which they have lost and given out again".to_owned()
    } else {
        return Ok(());
    };
    let why = format!(
        "the controllers are behind their brokers and change nothing: broker {broker_id} has revision {revision}, \
         {theirs}"
    );
    tracing::error!(why, "the controllers have lost metadata: restore them");
    *controller.lock_stale_reason() = Some(why.clone());
    Err(Status::unavailable(why))
}

/// For the leader. Returns once a member has responded from a later history. After a restore, a majority of the old
/// controllers can return with brokers that have not seen the restore either.
pub async fn watch_for_later_history(controller: &ControllerHandle) {
    let node = controller.node();
    loop {
        tokio::time::sleep(SILENCE_TIMEOUT).await;
        let members = node
            .quorum_state()
            .into_iter()
            .flat_map(|quorum| quorum.members);
        // A member of another history refuses every Raft request.
        let silent = members.filter(|member| {
            member
                .last_contact
                .is_none_or(|at| at.elapsed() > SILENCE_TIMEOUT)
        });
        for id in Vec::from_iter(silent.map(|member| member.node.controller_id())) {
            if node.fetch_foreign_history_revision(id).await > Some(controller.image().revision) {
                let why = format!(
                    "the controllers are behind and change nothing: controller {id} was restored without them"
                );
                tracing::error!(
                    why,
                    "stop these controllers, and start them on empty folders"
                );
                *controller.lock_stale_reason() = Some(why);
                return;
            }
        }
    }
}

/// `leadership` is as in requests. If it is no id, nothing is checked.
pub fn has_diverged(image: &ClusterImage, revision: u64, leadership: &[u8]) -> bool {
    Uuid::from_slice(leadership).is_ok_and(|id| image.has_diverged_from(revision, id))
}

/// Applies all that is committed. A restore that no broker has joined yet begins again, above `revision`.
async fn catch_up(controller: &ControllerHandle, revision: u64) -> Result<(), Status> {
    read_barrier(controller).await?;
    let image = controller.image();
    if revision > image.revision && image.can_raise_restore_revision() {
        let floor = revision.saturating_add(RESTORE_STEP);
        let raised = controller
            .propose(Command::BeginAfterRestore { floor })
            .await;
        raised.map_err(error::proposal_status)?;
    }
    Ok(())
}
