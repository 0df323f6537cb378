//! Routes for ACLs, and the explanation of a decision.
//!
//! Invariant: a request with an invalid ACL changes nothing, so no ALLOW is stored without the DENY that came with it.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::str::FromStr;

use axum::extract::State;
use axum::{Extension, Json};
use chronik_controller_core::page::paginate;
use chronik_controller_core::security;
use chronik_rest::RestCaller;
use chronik_rest::error::{ApiError, ApiQuery, JsonBody};
use chronik_rest_types as dto;
use chronik_rest_types::{AclExplainQuery, AclQuery, PageQuery};
use chronik_security::access::{self, AccessDecision, AclAuthorizer};
use chronik_security::acl::{ANY_USER, Acl, UnknownAclEnumName, WILDCARD};
use chronik_security::acl_filter::{AclFilter, PatternFilter};
use chronik_security::change::{CHANGES_MAX, SecurityChange};
use chronik_security::host::{canonical_host, host_text};
use chronik_security::principal::{
    GROUP_PREFIX, GROUPS_MAX, IdentitySource, Principal, USER_PREFIX, with_principal_type,
};
use chronik_security::user::{UserRole, check_login_allowed};
use chronik_types::resource_configs::ResourceConfigs;

use crate::api::AdminApiState;
use crate::parameters::odd_name_error;
use crate::users::group_role_to_dto;

/// ACLs, by resource.
#[utoipa::path(get, path = "/v1/acls", tag = "security", params(AclQuery, PageQuery),
    responses((status = 200, body = dto::Acls)))]
pub async fn list_acls(
    State(api): State<AdminApiState>,
    ApiQuery(query): ApiQuery<AclQuery>,
    ApiQuery(page): ApiQuery<PageQuery>,
) -> Result<Json<dto::Acls>, ApiError> {
    let filter = AclFilter {
        resource_type: query
            .resource_type
            .map(|text| parse_acl_field("resource_type", &text))
            .transpose()?,
        pattern: PatternFilter::Match,
        resource_name: query.resource_name,
        ..AclFilter::default()
    };
    let principal = query.principal.as_deref().map(with_principal_type);
    search_off_thread(&api, move |resources| {
        let is_selected = |acl: &Acl| {
            filter.matches(acl)
                && principal
                    .as_ref()
                    .is_none_or(|own| applies_to_principal(acl, own))
        };
        let found = Acl::all(resources).filter(is_selected).collect();
        let page = paginate(&page, found, |acl| (acl.to_resource_entry().name, 0))?;
        let acls = page.items.iter().map(|acl| dto::Acl {
            mirror: acl.owning_mirror(resources).map(str::to_owned),
            unmatched: acl
                .check_can_match(resources)
                .err()
                .map(|why| why.to_string()),
            ..acl_to_dto(acl)
        });
        Ok(Json(dto::Acls {
            acls: acls.collect(),
            next_page_token: page.next_page_token,
        }))
    })
    .await
}

/// Adds ACLs. One that exists already is no error. One that would not match what it seems to name is refused.
#[utoipa::path(post, path = "/v1/acls", tag = "security", request_body = dto::AclChanges,
    responses((status = 200, body = dto::Acls, description = "The ACLs as they are stored")))]
pub async fn add_acls(
    State(api): State<AdminApiState>,
    Extension(caller): Extension<RestCaller>,
    JsonBody(body): JsonBody<dto::AclChanges>,
) -> Result<Json<dto::Acls>, ApiError> {
    let (validate_only, exact_names) = (body.validate_only, body.exact_names);
    let mut acls = Vec::from_iter(parse_acls(body)?.iter().map(canonical_acl));
    let image = api.controller.image();
    for acl in &acls {
        check_storable(acl)?;
        // The first check explains a wrong name best.
        match (
            acl.check_can_match(&image.resource_configs),
            acl.check_can_ever_match(),
        ) {
            (Ok(()), _) => {}
            (Err(_), Ok(())) if exact_names => {}
            (Err(why), Ok(())) => return Err(odd_name_error(why)),
            (Err(why), Err(_)) => return Err(ApiError::invalid_request(why.to_string())),
        }
    }
    if validate_only {
        return Ok(to_acl_list(&acls));
    }
    // Denials first, in case the cluster's limit is reached halfway.
    acls.sort_by_key(|acl| acl.permission);
    api.change_security(
        &caller,
        acls.iter().cloned().map(SecurityChange::AddAcl).collect(),
    )
    .await?;
    Ok(to_acl_list(&acls))
}

/// Removes exactly these ACLs. One that does not exist is no error. One that a mirror copies is refused.
#[utoipa::path(post, path = "/v1/acls/delete", tag = "security", request_body = dto::AclChanges,
    responses((status = 200, body = dto::Acls, description = "The ACLs that were removed")))]
pub async fn remove_acls(
    State(api): State<AdminApiState>,
    Extension(caller): Extension<RestCaller>,
    JsonBody(body): JsonBody<dto::AclChanges>,
) -> Result<Json<dto::Acls>, ApiError> {
    let validate_only = body.validate_only;
    let mut acls = BTreeSet::new();
    for given in parse_acls(body)? {
        let canonical = canonical_acl(&given);
        check_storable(&canonical)?;
        acls.insert(canonical);
        // Kafka's API stores a host as it is written.
        acls.extend(given.validate().is_ok().then_some(given));
    }
    if validate_only {
        return Ok(to_acl_list(None::<&Acl>));
    }
    let changes = acls
        .into_iter()
        .map(|acl| SecurityChange::RemoveAcls(acl.into()));
    let done = api.change_security(&caller, changes.collect()).await?;
    Ok(to_acl_list(done.iter().flat_map(|one| &one.removed)))
}

/// Whether a principal may do something through Kafka's protocol, and why.
#[utoipa::path(get, path = "/v1/acls/explain", tag = "security", params(AclExplainQuery),
    responses((status = 200, body = dto::AclExplanation)))]
pub async fn explain_acls(
    State(api): State<AdminApiState>,
    ApiQuery(query): ApiQuery<AclExplainQuery>,
) -> Result<Json<dto::AclExplanation>, ApiError> {
    let members = security::fetch_security_reports(&api.controller).await?;
    let (mut modes, mut defaults) = (Vec::new(), BTreeSet::new());
    for gateway in members
        .into_iter()
        .filter(|member| member.role == "gateway")
    {
        match gateway.report {
            Some(report) => {
                defaults.insert(report.allow_everyone_if_no_acl_found);
                if report.acls != "enforce" {
                    modes.push(format!(
                        "gateway {} denies nothing: its security.acls is {}",
                        gateway.id, report.acls
                    ));
                }
            }
            None => modes.push(format!(
                "gateway {} has not reported whether it enforces ACLs",
                gateway.id
            )),
        }
    }
    if defaults.len() > 1 {
        modes.push(
            "only some gateways set allow-everyone-if-no-acl-found; this is their decision"
                .to_owned(),
        );
    }
    let allow_if_no_acl = defaults.contains(&true);
    let mut explanation = search_off_thread(&api, move |resources| {
        explain_acl_decision(resources, &query, allow_if_no_acl)
    })
    .await?;
    explanation.notes.extend(modes);
    Ok(Json(explanation))
}

fn explain_acl_decision(
    resources: &ResourceConfigs,
    query: &AclExplainQuery,
    allow_if_no_acl: bool,
) -> Result<dto::AclExplanation, ApiError> {
    let principal = &parse_principal(query)?;
    let address = query.host.as_deref().map(IpAddr::from_str).transpose();
    let address = address.map_err(|_| ApiError::invalid_request("host must be an IP address"))?;
    let operation = parse_acl_field("operation", &query.operation)?;
    let resource_type = parse_acl_field("resource_type", &query.resource_type)?;
    let (access, name) = (AclAuthorizer::new(resources), &query.resource_name);
    let decide = |host: &str| {
        access.decide(
            access::AclCaller {
                principal,
                host,
                allow_if_no_acl,
            },
            operation,
            resource_type,
            name,
        )
    };
    let decision = decide(&address.map(host_text).unwrap_or_default());
    let covering = Vec::from_iter(
        access
            .acls()
            .filter(|acl| acl.resource_type == resource_type && acl.covers_name(name)),
    );
    let is_own = |acl: &Acl| principal.acl_names().any(|own| own == acl.principal);
    let mut notes = Vec::from_iter(query.principal.starts_with(GROUP_PREFIX).then(|| {
        "this is for a member without ACLs of its own; give a user and its groups to include those"
            .to_owned()
    }));
    if address.is_none()
        && covering
            .iter()
            .any(|acl| acl.host != WILDCARD && is_own(acl))
    {
        notes.push(
            "ACLs for addresses or networks were left out; give the client's host to include them"
                .to_owned(),
        );
    }
    let other_groups = covering.iter().filter(|acl| !is_own(acl));
    let other_groups = BTreeSet::from_iter(
        other_groups.filter_map(|acl| acl.principal.strip_prefix(GROUP_PREFIX)),
    );
    if !other_groups.is_empty() {
        let names = Vec::from_iter(other_groups.into_iter().map(str::to_owned));
        notes.push(format!(
            "ACLs for these groups were left out; give the groups of the client's token to include them: {}",
            security::restores::format_names(&names)
        ));
    }
    let groups = principal
        .groups()
        .map(|group| group_role_to_dto(group, UserRole::of_group(resources, group)));
    let groups = groups.collect();
    if let Err(reason) = check_login_allowed(resources, principal) {
        return Ok(dto::AclExplanation {
            allowed: false,
            reason: reason.to_string(),
            acl: None,
            groups,
            notes: Vec::new(),
        });
    }
    Ok(dto::AclExplanation {
        allowed: decision.is_allowed(),
        reason: decision.to_string(),
        acl: match decision {
            AccessDecision::ByAcl(acl) => Some(acl_to_dto(acl)),
            AccessDecision::SuperUser
            | AccessDecision::Unprotected
            | AccessDecision::NotAllowed => None,
        },
        groups,
        notes,
    })
}

fn parse_principal(query: &AclExplainQuery) -> Result<Principal, ApiError> {
    let mut groups = Vec::from_iter(query.groups.iter().flat_map(|text| text.lines()));
    let given = query.principal.as_str();
    // A group stands for a member's token, with a name that no user has.
    let (name, source) = match given.strip_prefix(GROUP_PREFIX) {
        Some(group) => {
            groups.push(group);
            ("", None)
        }
        None => (
            given.strip_prefix(USER_PREFIX).unwrap_or(given),
            query.source.as_deref(),
        ),
    };
    let source = match source {
        Some(given) => IdentitySource::from_name(given).ok_or_else(|| {
            ApiError::invalid_request("source must be one of password, token, certificate")
        })?,
        None if groups.is_empty() => IdentitySource::Password,
        None => IdentitySource::Token,
    };
    if !groups.is_empty() && (source != IdentitySource::Token || groups.len() > GROUPS_MAX) {
        return Err(ApiError::invalid_request(format!(
            "only a token has groups, and at most {GROUPS_MAX}"
        )));
    }
    Ok(Principal::new(name, source, groups))
}

/// Reading all ACLs can take too long for the thread that also runs Raft.
async fn search_off_thread<T: Send + 'static>(
    api: &AdminApiState,
    work: impl FnOnce(&ResourceConfigs) -> Result<T, ApiError> + Send + 'static,
) -> Result<T, ApiError> {
    let image = api.controller.image();
    api.run_slow_work(move || work(&image.resource_configs))
        .await?
}

fn applies_to_principal(acl: &Acl, principal: &str) -> bool {
    acl.principal == principal || acl.principal == ANY_USER
}

/// Addresses are compared as text, so an IPv6 address matches in only one of its spellings.
fn canonical_acl(acl: &Acl) -> Acl {
    Acl {
        // Text with a colon has a type already, which may be a wrong one.
        principal: match acl.principal.contains(':') {
            true => acl.principal.clone(),
            false => with_principal_type(&acl.principal),
        },
        host: canonical_host(&acl.host),
        ..acl.clone()
    }
}

fn check_storable(acl: &Acl) -> Result<(), ApiError> {
    acl.validate()
        .map_err(|why| ApiError::invalid_request(format!("{why}: {acl}")))
}

fn parse_acls(body: dto::AclChanges) -> Result<BTreeSet<Acl>, ApiError> {
    if !(1..=CHANGES_MAX).contains(&body.acls.len()) {
        return Err(ApiError::invalid_request(format!(
            "acls must list 1 to {CHANGES_MAX} ACLs"
        )));
    }
    let read_one = |given: dto::Acl| {
        Ok(Acl {
            resource_type: parse_acl_field("resource_type", &given.resource_type)?,
            pattern_type: parse_acl_field("pattern_type", &given.pattern_type)?,
            resource_name: given.resource_name,
            principal: given.principal,
            host: given.host,
            operation: parse_acl_field("operation", &given.operation)?,
            permission: parse_acl_field("permission", &given.permission)?,
        })
    };
    body.acls.into_iter().map(read_one).collect()
}

fn parse_acl_field<T: FromStr<Err = UnknownAclEnumName>>(
    field: &str,
    text: &str,
) -> Result<T, ApiError> {
    text.parse()
        .map_err(|error| ApiError::invalid_request(format!("{field}: {error}")))
}

fn to_acl_list<'a>(acls: impl IntoIterator<Item = &'a Acl>) -> Json<dto::Acls> {
    Json(dto::Acls {
        acls: acls.into_iter().map(acl_to_dto).collect(),
        next_page_token: None,
    })
}

fn acl_to_dto(acl: &Acl) -> dto::Acl {
    dto::Acl {
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        permission: acl.permission.to_string(),
        operation: acl.operation.to_string(),
        resource_type: acl.resource_type.to_string(),
        pattern_type: acl.pattern_type.to_string(),
        resource_name: acl.resource_name.clone(),
        mirror: None,
        unmatched: None,
    }
}
