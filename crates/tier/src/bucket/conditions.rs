//! Conditional writes, and the probe that finds out whether and how a server supports them. It also tests the reads
//! that follow a write.
//!
//! Invariant: no conditional write is sent before the server has accepted a right condition and refused wrong ones.

use bytes::Bytes;
use futures::future::join_all;

use super::{Bucket, PutCondition, Result};
use crate::TierError;

/// Writers that try to create the same object at once.
const CONCURRENT_WRITERS: usize = 4;
/// The content of the probe object after a successful probe of conditions.
const LAST_WRITE: &[u8] = b"right";
const WRONG_BYTES: &str = "returns other bytes than the requested range of the last write";

/// How a server expects the ETag in `If-Match`.
#[derive(Debug, Clone, Copy)]
pub enum EtagForm {
    AsReceived,
    /// Some versions of Ceph send quotes, but refuse them.
    Unquoted,
}

impl EtagForm {
    fn if_match_condition(self, etag: &str) -> PutCondition {
        PutCondition::Matches(match self {
            EtagForm::AsReceived => etag.to_owned(),
            EtagForm::Unquoted => etag.trim_matches('"').to_owned(),
        })
    }
}

impl Bucket {
    /// Returns the new ETag. The bytes must differ from all that the key ever had.
    pub async fn put_conditionally(
        &self,
        key: &str,
        bytes: Bytes,
        condition: PutCondition,
    ) -> Result<String> {
        let form = self.etag_form().await?;
        let condition = match condition {
            PutCondition::Matches(etag) => form.if_match_condition(&etag),
            other => other,
        };
        self.put_idempotently(key, bytes, condition).await
    }

    /// Probes each property of the server that data depends on, unless that has succeeded before.
    pub async fn probe_server(&self) -> Result<()> {
        self.upload_checksum().await?;
        self.etag_form().await?;
        self.probe_lifecycle(crate::layout::TOPICS_PREFIX).await
    }

    /// A server that ignores conditions reports success, so only a probe can detect it.
    async fn etag_form(&self) -> Result<EtagForm> {
        let run_probe = async || {
            let folder = format!("{}/", crate::layout::new_probe_folder());
            let key = format!("{folder}conditions");
            let tried = async {
                let form = self.probe_conditional_writes(&key).await?;
                self.probe_reads(&folder, &key).await.map(|()| form)
            };
            let form = tried.await.map_err(|error| match error {
                TierError::Missing(_) => {
                    TierError::Unfit("does not find an object that was just written")
                }
                TierError::Damaged { .. } => TierError::Unfit(WRONG_BYTES),
                other => other,
            });
            // A probe object that stays does no harm, and another probe would leave another. The metrics count the
            // failure.
            let _ = self.delete(vec![key]).await;
            form
        };
        self.0.etag_form.get_or_try_init(run_probe).await.copied()
    }

    async fn probe_conditional_writes(&self, key: &str) -> Result<EtagForm> {
        let ignored = || TierError::Unfit("ignores If-Match or If-None-Match");
        let create =
            |writer: usize| self.try_put(key, writer.to_string().into(), PutCondition::Absent);
        let mut created = 0;
        for outcome in join_all((0..CONCURRENT_WRITERS).map(create)).await {
            if let Err(TierError::Refused(_)) = outcome {
                // If a plain write passes, the condition was the reason.
                self.try_put(key, "plain".into(), PutCondition::None)
                    .await?;
                return Err(TierError::Unfit("refuses conditional writes"));
            }
            created += usize::from(did_conditional_put_succeed(outcome)?);
        }
        if created > 1 {
            return Err(ignored());
        }
        let etag = self.get(key).await?.etag;
        for form in [EtagForm::AsReceived, EtagForm::Unquoted] {
            if did_conditional_put_succeed(
                self.put_idempotently(key, LAST_WRITE.into(), form.if_match_condition(&etag))
                    .await,
            )? {
                // The same ETag is outdated now.
                if did_conditional_put_succeed(
                    self.try_put(key, "wrong".into(), form.if_match_condition(&etag))
                        .await,
                )? {
                    return Err(ignored());
                }
                return Ok(form);
            }
        }
        Err(TierError::Unfit(
            "refuses If-Match with an object's own ETag",
        ))
    }

    /// Consumers read ranges. Restores and rebuilds treat an object that no listing shows as absent.
    async fn probe_reads(&self, folder: &str, key: &str) -> Result<()> {
        if self.get_range(key, 1..3).await? != LAST_WRITE[1..3] {
            return Err(TierError::Unfit(WRONG_BYTES));
        }
        let listed = self.list(folder, None).await?;
        match listed.iter().any(|one| one.key == key) {
            true => Ok(()),
            false => Err(TierError::Unfit(
                "does not list an object that was just written",
            )),
        }
    }

    async fn put_idempotently(
        &self,
        key: &str,
        bytes: Bytes,
        condition: PutCondition,
    ) -> Result<String> {
        match self.try_put(key, bytes.clone(), condition).await {
            // The other writer may be an earlier attempt whose response was lost.
            Err(TierError::Replaced(_)) => match self.get(key).await? {
                found if found.bytes == bytes => Ok(found.etag),
                _ => Err(TierError::Replaced(key.to_owned())),
            },
            outcome => outcome,
        }
    }
}

fn did_conditional_put_succeed(outcome: Result<String>) -> Result<bool> {
    match outcome {
        Ok(_) => Ok(true),
        Err(TierError::Replaced(_)) => Ok(false),
        Err(error) => Err(error),
    }
}
