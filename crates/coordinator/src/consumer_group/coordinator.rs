//! The coordinator of the groups in one partition of `__consumer_offsets`, as gateways call it.
//!
//! Invariant: a change is committed to the log before it is acknowledged. A refusal for a group's size is logged here.

use std::sync::Arc;

use chronik_proto::v1;
use chronik_telemetry::log_limit::LogLimit;
use tokio::sync::oneshot;

use super::GroupError;
use super::classic::{Join, JoinRefused, Joined, Reply, Sync, Synced};
use super::config::GroupConfig;
use super::table::{CallerMembership, Commit, FetchedOffset, GroupTable, Outcomes};
use crate::runtime::fields::STRING_MAX_BYTES;
use crate::runtime::{Coordinator, InTransaction, Step};

/// Most assignors of one member. Each is compared with those of all other members; clients have a few.
const PROTOCOLS_MAX: usize = 32;

/// Serves the groups of one partition while its replica leads. Cheap to clone.
#[derive(Clone)]
pub struct GroupCoordinator {
    pub(super) coordinator: Coordinator<GroupTable>,
    pub(super) config: Arc<GroupConfig>,
    pub(super) warnings: Arc<LogLimit>,
}

impl GroupCoordinator {
    /// Decides a request about a group, and returns the answer once the log has all that it rests on.
    pub async fn run<T: Send + 'static>(
        &self,
        group: &str,
        decide: impl FnOnce(&mut GroupTable, &mut Step<'_>, &str) -> Result<T, GroupError>
        + Send
        + 'static,
    ) -> Result<T, GroupError> {
        let id = group.to_owned();
        let decided = self
            .coordinator
            .run(move |table, step| decide(table, step, &id));
        decided
            .await?
            .inspect_err(|error| self.log_refusal(group, error))
    }

    /// Like `run`, where an old answer would do harm: another broker may coordinate the group without this one knowing.
    pub async fn run_confirmed<T: Send + 'static>(
        &self,
        group: &str,
        decide: impl FnOnce(&mut GroupTable, &mut Step<'_>, &str) -> Result<T, GroupError>
        + Send
        + 'static,
    ) -> Result<T, GroupError> {
        let id = group.to_owned();
        let decided = self
            .coordinator
            .run_confirmed(move |table, step| decide(table, step, &id));
        decided
            .await?
            .inspect_err(|error| self.log_refusal(group, error))
    }

    /// Reads the groups as they are now, for operators.
    pub async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&GroupTable) -> T + Send + 'static,
    ) -> Result<T, GroupError> {
        Ok(self.coordinator.read(read).await?)
    }

    /// All groups with their positions. It blocks its thread, so a shard must not call it.
    pub fn sample_blocking(&self) -> Result<Vec<v1::SampledGroup>, GroupError> {
        Ok(self.coordinator.read_blocking(GroupTable::sample)?)
    }

    /// Reads the groups in place, for tests.
    #[cfg(any(test, feature = "testing"))]
    pub fn peek<T>(&self, read: impl FnOnce(&GroupTable) -> T) -> Result<T, GroupError> {
        Ok(self.coordinator.read_blocking(read)?)
    }

    /// Waits until the group's rebalance has ended.
    pub async fn join(&self, group: &str, request: Join) -> Result<Joined, JoinRefused> {
        check_group_id(group).map_err(JoinRefused::without_id)?;
        if request.protocols.len() > PROTOCOLS_MAX {
            let error = GroupError::InvalidRequest("the member has too many protocols");
            return Err(JoinRefused::without_id(error));
        }
        let timeouts = self.config.session_timeout_min_ms..=self.config.session_timeout_max_ms;
        if !u64::try_from(request.session_timeout.as_millis())
            .is_ok_and(|ms| timeouts.contains(&ms))
        {
            return Err(JoinRefused::without_id(GroupError::InvalidSessionTimeout));
        }
        let (waiter, reply) = oneshot::channel();
        let begun = self.run(group, |table, step, id| {
            table.join(step, id, request, waiter);
            Ok(())
        });
        begun.await.map_err(JoinRefused::without_id)?;
        match reply.await {
            Ok(Reply::Join(outcome)) => {
                outcome.inspect_err(|refused| self.log_refusal(group, &refused.error))
            }
            Ok(Reply::Sync(_)) | Err(_) => Err(JoinRefused::without_id(GroupError::NotCoordinator)),
        }
    }

    /// Waits until the leader's assignments are in the log.
    pub async fn sync(&self, group: &str, request: Sync) -> Result<Synced, GroupError> {
        check_group_id(group)?;
        let (waiter, reply) = oneshot::channel();
        let begun = self.run(group, |table, step, id| {
            table.sync(step, id, request, waiter);
            Ok(())
        });
        begun.await?;
        match reply.await {
            Ok(Reply::Sync(outcome)) => outcome.inspect_err(|error| self.log_refusal(group, error)),
            Ok(Reply::Join(_)) | Err(_) => Err(GroupError::NotCoordinator),
        }
    }

    pub async fn heartbeat(&self, group: &str, who: &CallerMembership) -> Result<(), GroupError> {
        check_group_id(group)?;
        let who = who.clone();
        self.run(group, move |table, step, id| {
            table.heartbeat(step, id, &who)
        })
        .await
    }

    pub async fn leave(
        &self,
        group: &str,
        members: &[(String, Option<String>)],
    ) -> Result<Outcomes, GroupError> {
        check_group_id(group)?;
        let members = members.to_vec();
        self.run(group, move |table, step, id| {
            table.leave(step, id, &members)
        })
        .await
    }

    pub async fn commit(
        &self,
        group: &str,
        who: &CallerMembership,
        offsets: Vec<Commit>,
        retention_ms: Option<i64>,
    ) -> Result<Outcomes, GroupError> {
        check_length(group)?;
        let who = who.clone();
        self.run(group, move |table, step, id| {
            table.commit(step, id, &who, offsets, retention_ms)
        })
        .await
    }

    /// Like `commit`, but the offsets take effect when the producer's transaction is committed.
    pub async fn commit_with_transaction(
        &self,
        group: &str,
        who: &CallerMembership,
        offsets: Vec<Commit>,
        transaction: InTransaction,
    ) -> Result<Outcomes, GroupError> {
        check_length(group)?;
        let (id, who) = (group.to_owned(), who.clone());
        let decide =
            move |table: &GroupTable, now| table.commit_in_transaction(now, &id, &who, offsets);
        let written = self.coordinator.run_in_transaction(transaction, decide);
        let written = written.await.map_err(GroupError::from);
        written.inspect_err(|error| self.log_refusal(group, error))??
    }

    /// With `require_stable`, the offsets are certainly up to date. A consumer that starts at an old offset would
    /// process records of a committed transaction again.
    pub async fn fetch_offsets(
        &self,
        group: &str,
        who: &CallerMembership,
        topics: Option<&[(String, Vec<i32>)]>,
        require_stable: bool,
    ) -> Result<Vec<FetchedOffset>, GroupError> {
        let (who, topics) = (who.clone(), topics.map(<[_]>::to_vec));
        let fetch = move |table: &mut GroupTable, _: &mut Step<'_>, id: &str| {
            table.fetch_offsets(id, &who, topics.as_deref())
        };
        match require_stable {
            true => self.run_confirmed(group, fetch).await,
            false => self.run(group, fetch).await,
        }
    }

    pub async fn delete_group(&self, group: &str) -> Result<(), GroupError> {
        self.run(group, GroupTable::delete_group).await
    }

    pub async fn delete_offsets(
        &self,
        group: &str,
        topics: &[(String, Vec<i32>)],
    ) -> Result<Outcomes, GroupError> {
        let topics = topics.to_vec();
        self.run(group, move |table, step, id| {
            table.delete_offsets(step, id, &topics)
        })
        .await
    }

    /// Most responses of the classic protocol have only an error code, so operators find the cause here.
    fn log_refusal(&self, group: &str, error: &GroupError) {
        if error.is_excess() && self.warnings.is_due() {
            tracing::warn!(consumer_group = group, %error, "group coordinator refused a request at a limit");
        }
    }
}

/// Membership needs a group id. Offsets may be committed under an empty one, as in Kafka.
fn check_group_id(group: &str) -> Result<(), GroupError> {
    match group.is_empty() {
        true => Err(GroupError::InvalidGroup),
        false => check_length(group),
    }
}

fn check_length(group: &str) -> Result<(), GroupError> {
    match group.len() <= STRING_MAX_BYTES {
        true => Ok(()),
        false => Err(GroupError::InvalidGroup),
    }
}
