//! The ACLs and quotas of a backup in the bucket, and the names of its users.
//!
//! Invariant: no credential or role goes into the bucket or comes out of it, because other clusters may read and write
//! there. ACLs and quotas come back through the same checks as a request's.

use chronik_controller_core::security::{self, restores::format_names};
use chronik_security::acl::{Acl, Permission};
use chronik_security::change::{CHANGES_MAX, SecurityActor, SecurityChange, SecurityChangeBatch};
use chronik_security::quota::QuotaChange;
use chronik_security::user::ClusterUser;
use chronik_types::resource_configs::{ResourceConfigs, ResourceKind};
use serde::{Deserialize, Serialize};
use tonic::Status;

use crate::controller::TierController;

/// Stored apart from `ClusterBackup::resources`, which never has users, ACLs or quotas.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, serde(deny_unknown_fields))]
pub struct SavedRights {
    acls: Vec<Acl>,
    quotas: Vec<QuotaChange>,
    users: Vec<String>,
}

impl SavedRights {
    pub fn from_resources(resources: &ResourceConfigs) -> Self {
        let quotas = resources
            .of_kind(ResourceKind::Quota)
            .iter()
            .map(|(entity, values)| (entity.clone(), values.clone()));
        Self {
            acls: Acl::all(resources).collect(),
            quotas: quotas
                .map(|(entity, values)| QuotaChange { entity, values })
                .collect(),
            users: ClusterUser::all(resources)
                .into_iter()
                .map(|user| user.name)
                .collect(),
        }
    }

    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Adds what this cluster lacks, and returns warnings for the operator.
    pub async fn restore(
        &self,
        controller: &TierController,
        is_dry_run: bool,
    ) -> Result<Vec<String>, Status> {
        let own = controller.image().resource_configs.clone();
        let (mut added_count, mut refusals) = (0, Vec::new());
        for changes in self.missing_security_changes(&own).chunks(CHANGES_MAX) {
            let batch = SecurityChangeBatch {
                validate_only: is_dry_run,
                ..SecurityChangeBatch::new(SecurityActor::controller(), changes.to_vec())
            };
            for result in security::apply_batch_as_leader(controller, batch, false).await? {
                match result {
                    Ok(_) => added_count += 1,
                    Err(refusal) => refusals.push(refusal),
                }
            }
        }
        let mut warnings = Vec::new();
        if added_count > 0 {
            warnings.push(format!(
                "ACLs and quotas: {added_count} come back, also rights that were revoked after the backup: review \
                 them with `chronik acl list` and `chronik quota list`"
            ));
        }
        if let Some(first) = refusals.first() {
            warnings.push(format!(
                "ACLs and quotas: {} left out: {first}",
                refusals.len()
            ));
        }
        let absent: Vec<_> = self
            .users
            .iter()
            .filter(|name| ClusterUser::find(&own, name).is_none())
            .cloned()
            .collect();
        if !absent.is_empty() {
            warnings.push(format!(
                "users: the bucket holds no passwords or roles, so run `chronik user create` for {}",
                format_names(&absent)
            ));
        }
        Ok(warnings)
    }

    /// Each DENY comes before all ALLOWs, so a restore that ends halfway grants no more than a whole one.
    fn missing_security_changes(&self, own: &ResourceConfigs) -> Vec<SecurityChange> {
        let mut acls = self.acls.clone();
        acls.sort_by_key(|acl| acl.permission == Permission::Allow);
        let quotas = self
            .quotas
            .iter()
            .filter(|quota| !own.of_kind(ResourceKind::Quota).contains_key(&quota.entity));
        acls.into_iter()
            .map(SecurityChange::AddAcl)
            .chain(quotas.cloned().map(SecurityChange::Quota))
            .collect()
    }
}
