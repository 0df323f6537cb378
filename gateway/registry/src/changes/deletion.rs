//! Deletes versions and subjects. A soft deletion hides a version, and its schema stays readable by its id. Only a
//! soft-deleted version can be deleted permanently.
//!
//! Invariant: a schema that can be read can also be resolved: what it refers to is not deleted before it.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::registration::ledger_record;
use super::{ChangeContext, RegistryChange, check_writable};
use crate::error::{RegistryError, Result};
use crate::record::{RegistryRecord, RegistryRecordKey};
use crate::state::{DeletedFilter, RegisteredVersion, RegistryState, VersionSelector};

/// What a caller has seen of a subject's versions, the soft-deleted ones included.
#[derive(Clone, Copy, Default)]
pub struct SeenVersions {
    pub latest: Option<u32>,
    /// An import can add a version below the latest one.
    pub count: Option<u32>,
}

impl SeenVersions {
    /// Refuses if the subject has gained a version since.
    pub fn check(self, state: &RegistryState, subject: &Arc<str>) -> Result<()> {
        let mut present = (1..).zip(state.versions(subject, DeletedFilter::Shown));
        let exceeds = |value: u32, seen: Option<u32>| seen.is_some_and(|seen| value > seen);
        match present
            .any(|(count, one)| exceeds(count, self.count) || exceeds(one.version, self.latest))
        {
            true => Err(RegistryError::NewVersions(subject.to_string())),
            false => Ok(()),
        }
    }
}

/// The result is the version's number.
pub fn delete_version(
    context: &ChangeContext<'_>,
    subject: &Arc<str>,
    selector: VersionSelector,
    is_permanent: bool,
) -> Result<RegistryChange<u32>> {
    let state = context.state;
    check_writable(state, &Some(subject.clone()))?;
    let deleted = match selector == VersionSelector::Latest && !is_permanent {
        true => DeletedFilter::Hidden,
        false => DeletedFilter::Shown,
    };
    let found = state.version(subject, selector, deleted)?;
    let (name, number) = (subject.to_string(), found.version);
    match (found.is_deleted, is_permanent) {
        (true, false) => return Err(RegistryError::VersionSoftDeleted(name, number)),
        (false, true) => return Err(RegistryError::VersionNotSoftDeleted(name, number)),
        _ => {}
    }
    let versions = [found];
    check_unreferenced(state, &versions, is_permanent)?;
    let records = match is_permanent {
        true => permanent_deletion_records(context, &versions),
        false => vec![RegistryRecord::Schema {
            subject: subject.clone(),
            version: number,
            schema: versions[0].schema.clone(),
            is_deleted: true,
        }],
    };
    Ok(RegistryChange {
        records,
        result: number,
    })
}

/// The result has the numbers of the deleted versions. The subject's own level and mode are removed with them.
pub fn delete_subject(
    context: &ChangeContext<'_>,
    subject: &Arc<str>,
    is_permanent: bool,
) -> Result<RegistryChange<Vec<u32>>> {
    let (state, scope) = (context.state, Some(subject.clone()));
    check_writable(state, &scope)?;
    let last = state.version(subject, VersionSelector::Latest, DeletedFilter::Shown)?;
    let live = Vec::from_iter(state.versions(subject, DeletedFilter::Hidden));
    let versions = match (live.is_empty(), is_permanent) {
        (true, false) => return Err(RegistryError::SubjectSoftDeleted(subject.to_string())),
        (false, true) => return Err(RegistryError::SubjectNotSoftDeleted(subject.to_string())),
        (false, false) => live,
        (true, true) => state.versions(subject, DeletedFilter::Shown).collect(),
    };
    check_unreferenced(state, &versions, is_permanent)?;
    let mut records = match is_permanent {
        true => permanent_deletion_records(context, &versions),
        false => vec![RegistryRecord::DeleteSubject(subject.clone(), last.version)],
    };
    // Compaction would drop the earlier deletion of the subject, on which their removal rests.
    records.extend(
        state
            .keys_lacking_tombstones(subject)
            .map(RegistryRecord::Tombstone),
    );
    if state.own_config(&scope).is_some() {
        records.push(RegistryRecord::Tombstone(RegistryRecordKey::Config(
            scope.clone(),
        )));
    }
    if state.own_mode(&scope).is_some() {
        records.push(RegistryRecord::Tombstone(RegistryRecordKey::Mode(scope)));
    }
    Ok(RegistryChange {
        records,
        result: versions.iter().map(|one| one.version).collect(),
    })
}

/// `versions` are those of one subject, in ascending order.
fn check_unreferenced(
    state: &RegistryState,
    versions: &[RegisteredVersion],
    is_permanent: bool,
) -> Result<()> {
    for one in versions {
        let goes_too = |other: &RegisteredVersion| {
            other.subject == one.subject
                && (versions.binary_search_by_key(&other.version, |v| v.version)).is_ok()
        };
        let mut referrers = state.referrers(one).filter(|other| !goes_too(other));
        if let Some(other) = referrers.find(|other| is_permanent || !other.is_deleted) {
            return Err(RegistryError::Referenced {
                subject: one.subject.to_string(),
                version: one.version,
                id: other.schema.id,
            });
        }
    }
    Ok(())
}

/// After compaction, only the ledger and the retired ids show that these schemas existed.
fn permanent_deletion_records(
    context: &ChangeContext<'_>,
    versions: &[RegisteredVersion],
) -> Vec<RegistryRecord> {
    let ids = BTreeMap::from_iter(versions.iter().map(|one| (one.schema.key(), &one.schema)));
    let retired = ids
        .into_iter()
        .map(|(id, schema)| RegistryRecord::Retired(id, context.state.content_digest(schema)));
    let tombstone =
        |one: &RegisteredVersion| RegistryRecordKey::Schema(one.subject.clone(), one.version);
    let tombstones = versions
        .iter()
        .map(tombstone)
        .map(RegistryRecord::Tombstone);
    let kept = retired.chain([ledger_record(context, 0)]);
    kept.chain(tombstones).collect()
}
