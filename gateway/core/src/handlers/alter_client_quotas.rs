//! AlterClientQuotas, versions 0 and 1.
//!
//! Invariant: each entity gets one answer, and nothing changes for an entity whose answer is a refusal.

use std::collections::BTreeMap;

use chronik_security::change::Change;
use chronik_security::quota::{Entity, InvalidQuota, QuotaChange};

use super::security_changes::{Failed, submit};
use super::topic_results::{Outcome, named_twice, shortened, split_repeated};
use crate::error::ErrorCode;
use crate::protocol::messages as m;
use crate::protocol::messages::alter_client_quotas_request::EntryData as Alteration;
use crate::protocol::messages::alter_client_quotas_response::{EntityData, EntryData};
use crate::services::RequestContext;

/// An entity as the request has it, valid or not.
type Names<'a> = BTreeMap<&'a str, Option<&'a str>>;

pub async fn handle(
    context: RequestContext,
    request: m::AlterClientQuotasRequest,
) -> m::AlterClientQuotasResponse {
    let (single, repeated) = split_repeated(request.entries.iter().collect(), |entry| names(entry));
    let invalid = |error: InvalidQuota| Failed::new(ErrorCode::InvalidRequest, error);
    let changes = single.iter().map(|entry| change(entry).map_err(invalid));
    let results = submit(&context, Vec::from_iter(changes), request.validate_only).await;
    let single = single
        .into_iter()
        .zip(results)
        .map(|(entry, result)| match result {
            Ok(_) => answer(names(entry), (ErrorCode::None, None)),
            Err(failed) => answer(
                names(entry),
                (failed.code, Some(shortened(&failed.message))),
            ),
        });
    let repeated = repeated
        .into_iter()
        .map(|names| answer(names, named_twice()));
    message!(m::AlterClientQuotasResponse {
        entries: single.chain(repeated).collect()
    })
}

/// As in Apache Kafka, the last name of a type counts.
fn names(entry: &Alteration) -> Names<'_> {
    entry
        .entity
        .iter()
        .map(|part| (&*part.entity_type, part.entity_name.as_deref()))
        .collect()
}

fn change(entry: &Alteration) -> Result<Change, InvalidQuota> {
    let values = entry
        .ops
        .iter()
        .map(|op| (&*op.key, (!op.remove).then_some(op.value)));
    QuotaChange::new(&Entity::new(names(entry))?, values).map(Change::Quota)
}

fn answer(names: Names<'_>, (code, message): Outcome) -> EntryData {
    let entity = names.into_iter().map(|(entity_type, name)| {
        message!(EntityData {
            entity_type: entity_type.into(),
            entity_name: name.map(Into::into)
        })
    });
    message!(EntryData {
        error_code: code.code(),
        error_message: message,
        entity: entity.collect()
    })
}
