//! AlterUserScramCredentials, version 0. Each user gets one result: its first error, in Apache Kafka's order.
//!
//! Invariant: a salted password is enough to log in, so only the keys derived from it leave this handler.

use std::collections::HashMap;

use chronik_security::change::{Change, UserChange, check_user_name};
use chronik_security::credential::{Credential, ITERATIONS, ScramMechanism};
use chronik_security::user::User;

use super::security_changes::{Failed, submit};
use crate::error::ErrorCode;
use crate::protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use crate::protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use crate::protocol::messages::{self as m, StrBytes};
use crate::services::RequestContext;

/// The first entry of a request that names a user.
struct Entry<'a> {
    name: &'a StrBytes,
    mechanism: i8,
    /// `None` for a deletion.
    upsertion: Option<&'a ScramCredentialUpsertion>,
    is_repeated: bool,
}

pub async fn handle(
    context: RequestContext,
    request: m::AlterUserScramCredentialsRequest,
) -> m::AlterUserScramCredentialsResponse {
    let entries = entries(&request);
    let changes = (0..entries.len()).map(|index| change(&context, &entries[index]));
    let results = submit(&context, changes, false).await;
    let results = entries.iter().zip(results).map(|(entry, result)| {
        let (code, why) = result
            .err()
            .map(|failed| (failed.code, failed.message))
            .unzip();
        message!(AlterUserScramCredentialsResult {
            user: entry.name.clone(),
            error_code: code.unwrap_or(ErrorCode::None).code(),
            error_message: why,
        })
    });
    message!(m::AlterUserScramCredentialsResponse {
        results: results.collect()
    })
}

pub fn mechanism_code(mechanism: ScramMechanism) -> i8 {
    match mechanism {
        ScramMechanism::Sha256 => 1,
        ScramMechanism::Sha512 => 2,
    }
}

fn entries(request: &m::AlterUserScramCredentialsRequest) -> Vec<Entry<'_>> {
    let deletions = request
        .deletions
        .iter()
        .map(|one| (&one.name, one.mechanism, None));
    let upsertions = request
        .upsertions
        .iter()
        .map(|one| (&one.name, one.mechanism, Some(one)));
    let (mut entries, mut indexes) = (Vec::<Entry<'_>>::new(), HashMap::new());
    for (name, mechanism, upsertion) in deletions.chain(upsertions) {
        let index = *indexes.entry(name.as_str()).or_insert(entries.len());
        match entries.get_mut(index) {
            Some(first) => first.is_repeated = true,
            None => entries.push(Entry {
                name,
                mechanism,
                upsertion,
                is_repeated: false,
            }),
        }
    }
    entries
}

fn change(context: &RequestContext, entry: &Entry<'_>) -> Result<Change, Failed> {
    let name = entry.name.to_string();
    check_user_name(&name).map_err(|why| Failed::new(ErrorCode::UnacceptableCredential, why))?;
    let mechanism = ScramMechanism::ALL
        .into_iter()
        .find(|one| mechanism_code(*one) == entry.mechanism);
    let mechanism = mechanism.ok_or_else(|| {
        Failed::new(
            ErrorCode::UnsupportedSaslMechanism,
            "no such SCRAM mechanism",
        )
    })?;
    let change = match entry.upsertion {
        Some(upsertion) => UserChange::SetCredential(derive(mechanism, upsertion)?),
        None => UserChange::RemoveCredential(mechanism),
    };
    if !entry.is_repeated {
        return Ok(Change::User { name, change });
    }
    let user = User::find(&context.services.cache.load().image.resource_configs, &name);
    if entry.upsertion.is_none() && user.is_none_or(|user| user.credential(mechanism).is_none()) {
        return Err(Failed::new(
            ErrorCode::ResourceNotFound,
            "the user has no such credential",
        ));
    }
    Err(Failed::new(
        ErrorCode::DuplicateResource,
        "the request names the user more than once",
    ))
}

fn derive(
    mechanism: ScramMechanism,
    wire: &ScramCredentialUpsertion,
) -> Result<Credential, Failed> {
    let unacceptable = |why: &str| Err(Failed::new(ErrorCode::UnacceptableCredential, why));
    let iterations = wire.iterations.cast_unsigned();
    if !ITERATIONS.contains(&iterations) {
        return unacceptable(&format!(
            "iterations must be from {} to {}",
            ITERATIONS.start(),
            ITERATIONS.end()
        ));
    }
    if wire.salted_password.is_empty() {
        return unacceptable("the salted password is empty");
    }
    Ok(Credential::from_salted(
        mechanism,
        iterations,
        &wire.salt,
        &wire.salted_password,
    ))
}
