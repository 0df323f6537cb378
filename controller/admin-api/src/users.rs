//! Routes for users, and for the roles of groups.
//!
//! Invariant: a password gets no further than this file. Other controllers receive only the keys derived from it.

use std::collections::BTreeSet;

use axum::extract::State;
use axum::http::StatusCode;
use axum::{Extension, Json};
use chronik_controller_core::page::paginate;
use chronik_rest::RestCaller;
use chronik_rest::error::{ApiError, ApiPath, ApiQuery, JsonBody, SecretJsonBody};
use chronik_rest_types as dto;
use chronik_rest_types::{NO_ROLE, PageQuery};
use chronik_security::change::{RoleChange, SecurityChange, UserChange};
use chronik_security::credential::{ScramCredential, ScramMechanism};
use chronik_security::principal::IdentitySource;
use chronik_security::secret::Secret;
use chronik_security::unmatched::check_identity_name;
use chronik_security::user::{ClusterUser, UserRole, allowed_login_methods};
use chronik_types::clock::now_ms;
use chronik_types::cluster_image::ClusterImage;

use crate::api::AdminApiState;

/// All users, by name.
#[utoipa::path(get, path = "/v1/users", tag = "security", params(PageQuery),
    responses((status = 200, body = dto::Users)))]
pub async fn list_users(
    State(api): State<AdminApiState>,
    ApiQuery(query): ApiQuery<PageQuery>,
) -> Result<Json<dto::Users>, ApiError> {
    let image = api.controller.image();
    let users = ClusterUser::all(&image.resource_configs);
    let page = paginate(&query, users, |user| (user.name.clone(), 0))?;
    Ok(Json(dto::Users {
        users: page
            .items
            .into_iter()
            .map(|user| user_to_dto(&image, user))
            .collect(),
        next_page_token: page.next_page_token,
    }))
}

/// Creates a user.
#[utoipa::path(post, path = "/v1/users", tag = "security", request_body = dto::NewUser,
    responses((status = 201, body = dto::User)))]
pub async fn create_user(
    State(api): State<AdminApiState>,
    Extension(caller): Extension<RestCaller>,
    SecretJsonBody(user): SecretJsonBody<dto::NewUser>,
) -> Result<(StatusCode, Json<dto::User>), ApiError> {
    if [".", ".."].contains(&user.name.as_str()) {
        return Err(ApiError::invalid_request(
            "a user cannot be named '.' or '..', which no URL can address",
        ));
    }
    check_identity_name("user", &user.name)
        .map_err(|why| ApiError::invalid_request(why.to_string()))?;
    let change = UserChange::Create {
        role: parse_role(user.role.as_deref().unwrap_or(NO_ROLE))?,
        credentials: derive_credentials(&api, user.password)
            .await?
            .unwrap_or_default(),
        logins: parse_logins(user.logins)?,
    };
    Ok((
        StatusCode::CREATED,
        store_user(&api, &caller, &user.name, change).await?,
    ))
}

/// One user.
#[utoipa::path(get, path = "/v1/users/{name}", tag = "security",
    params(("name" = String, Path, description = "User name")),
    responses((status = 200, body = dto::User)))]
pub async fn describe_user(
    State(api): State<AdminApiState>,
    ApiPath(name): ApiPath<String>,
) -> Result<Json<dto::User>, ApiError> {
    user_response(&api.controller.image(), &name)
}

/// Changes a user's role, password or logins.
#[utoipa::path(patch, path = "/v1/users/{name}", tag = "security", request_body = dto::UserChange,
    params(("name" = String, Path, description = "User name")),
    responses((status = 200, body = dto::User)))]
pub async fn alter_user(
    State(api): State<AdminApiState>,
    Extension(caller): Extension<RestCaller>,
    ApiPath(name): ApiPath<String>,
    SecretJsonBody(body): SecretJsonBody<dto::UserChange>,
) -> Result<Json<dto::User>, ApiError> {
    if body.remove_password && body.password.is_some() {
        return Err(ApiError::invalid_request(
            "password and remove_password exclude each other",
        ));
    }
    let role = body.role.as_deref().map(parse_role).transpose()?;
    let change = UserChange::Update {
        role: role.map_or(RoleChange::Keep, RoleChange::Set),
        credentials: derive_credentials(&api, body.password)
            .await?
            .or(body.remove_password.then(Vec::new)),
        logins: parse_logins(body.logins)?,
    };
    store_user(&api, &caller, &name, change).await
}

/// Deletes a user, which ends its connections. Its ACLs and quotas stay.
#[utoipa::path(delete, path = "/v1/users/{name}", tag = "security",
    params(("name" = String, Path, description = "User name")),
    responses((status = 204)))]
pub async fn delete_user(
    State(api): State<AdminApiState>,
    Extension(caller): Extension<RestCaller>,
    ApiPath(name): ApiPath<String>,
) -> Result<StatusCode, ApiError> {
    let change = UserChange::Delete;
    api.change_security(&caller, vec![SecurityChange::User { name, change }])
        .await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Ends all sessions of a name in the console, and refuses its older tokens everywhere. It need not be a stored user.
#[utoipa::path(delete, path = "/v1/users/{name}/sessions", tag = "security",
    params(("name" = String, Path, description = "User name, as its tokens or its password have it")),
    responses((status = 204)))]
pub async fn log_out_user(
    State(api): State<AdminApiState>,
    Extension(caller): Extension<RestCaller>,
    ApiPath(name): ApiPath<String>,
) -> Result<StatusCode, ApiError> {
    // These would match no token, although the request seems to have worked.
    if name == "*" || name.starts_with("User:") || name.trim() != name {
        return Err(ApiError::invalid_request(
            "give one user's exact name, without 'User:' and without spaces around it",
        ));
    }
    let at = now_ms().unsigned_abs() / 1000;
    api.change_security(&caller, vec![SecurityChange::LogoutUser { name, at }])
        .await?;
    Ok(StatusCode::NO_CONTENT)
}

/// The groups that have a role, by name.
#[utoipa::path(get, path = "/v1/group-roles", tag = "security", params(PageQuery),
    responses((status = 200, body = dto::GroupRoles)))]
pub async fn list_group_roles(
    State(api): State<AdminApiState>,
    ApiQuery(query): ApiQuery<PageQuery>,
) -> Result<Json<dto::GroupRoles>, ApiError> {
    let image = api.controller.image();
    let groups = UserRole::of_all_groups(&image.resource_configs)
        .map(|(name, role)| group_role_to_dto(name, Some(role)));
    let page = paginate(&query, Vec::from_iter(groups), |group| {
        (group.name.clone(), 0)
    })?;
    Ok(Json(dto::GroupRoles {
        groups: page.items,
        next_page_token: page.next_page_token,
    }))
}

/// Gives a role to all clients whose tokens name the group.
#[utoipa::path(put, path = "/v1/group-roles/{name}", tag = "security", request_body = dto::NewGroupRole,
    params(("name" = String, Path, description = "The group as tokens name it")),
    responses((status = 200, body = dto::GroupRole)))]
pub async fn set_group_role(
    State(api): State<AdminApiState>,
    Extension(caller): Extension<RestCaller>,
    ApiPath(name): ApiPath<String>,
    JsonBody(body): JsonBody<dto::NewGroupRole>,
) -> Result<Json<dto::GroupRole>, ApiError> {
    check_identity_name("group", &name)
        .map_err(|why| ApiError::invalid_request(why.to_string()))?;
    let role = UserRole::from_name(&body.role);
    if role.is_none() {
        return Err(ApiError::invalid_request(
            "role must be one of read, operate, administer",
        ));
    }
    let response = group_role_to_dto(&name, role);
    api.change_security(
        &caller,
        vec![SecurityChange::GroupRole { group: name, role }],
    )
    .await?;
    Ok(Json(response))
}

/// Takes its role from a group. Its ACLs stay.
#[utoipa::path(delete, path = "/v1/group-roles/{name}", tag = "security",
    params(("name" = String, Path, description = "The group as tokens name it")),
    responses((status = 204)))]
pub async fn delete_group_role(
    State(api): State<AdminApiState>,
    Extension(caller): Extension<RestCaller>,
    ApiPath(group): ApiPath<String>,
) -> Result<StatusCode, ApiError> {
    api.change_security(
        &caller,
        vec![SecurityChange::GroupRole { group, role: None }],
    )
    .await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) fn group_role_to_dto(name: &str, role: Option<UserRole>) -> dto::GroupRole {
    dto::GroupRole {
        name: name.to_owned(),
        role: role.map(|role| role.name().to_owned()),
    }
}

async fn store_user(
    api: &AdminApiState,
    caller: &RestCaller,
    name: &str,
    change: UserChange,
) -> Result<Json<dto::User>, ApiError> {
    check_can_log_in(&api.controller.image(), name, &change)?;
    let change = SecurityChange::User {
        name: name.to_owned(),
        change,
    };
    api.change_security(caller, vec![change]).await?;
    user_response(&api.controller.image(), name)
}

/// HTTP Basic ends a name at its first colon. Such a user must not pass for an administrator that can still log in.
fn check_can_log_in(image: &ClusterImage, name: &str, change: &UserChange) -> Result<(), ApiError> {
    let old = ClusterUser::find(&image.resource_configs, name);
    let (role, credentials) = match (change, &old) {
        (
            UserChange::Create {
                role, credentials, ..
            },
            _,
        ) => (*role, credentials),
        (
            UserChange::Update {
                role, credentials, ..
            },
            Some(old),
        ) => {
            let role = match role {
                RoleChange::Keep => old.role,
                RoleChange::Set(role) => *role,
            };
            (role, credentials.as_ref().unwrap_or(&old.credentials))
        }
        _ => return Ok(()),
    };
    if name.contains(':') && role.is_some() && !credentials.is_empty() {
        return Err(ApiError::invalid_request(
            "a name with ':' cannot log in to REST, so it can have a role or a password, but not both",
        ));
    }
    Ok(())
}

/// Takes only passwords that a password file can hold, so that the commands can log in with each.
async fn derive_credentials(
    api: &AdminApiState,
    password: Option<String>,
) -> Result<Option<Vec<ScramCredential>>, ApiError> {
    let Some(text) = password else {
        return Ok(None);
    };
    let password = Secret::read(text.as_bytes())
        .map_err(|error| ApiError::invalid_request(error.to_string()))?;
    if password.expose() != text {
        return Err(ApiError::invalid_request(
            "the password has a line end or a byte order mark",
        ));
    }
    let work = move || {
        ScramMechanism::ALL.map(|mechanism| ScramCredential::from_password(mechanism, &password))
    };
    Ok(Some(api.run_slow_work(work).await?.into()))
}

fn parse_role(name: &str) -> Result<Option<UserRole>, ApiError> {
    let role = UserRole::from_name(name);
    if role.is_none() && name != NO_ROLE {
        return Err(ApiError::invalid_request(
            "role must be one of none, read, operate, administer",
        ));
    }
    Ok(role)
}

fn parse_logins(names: Option<Vec<String>>) -> Result<Option<BTreeSet<IdentitySource>>, ApiError> {
    let parse = |name: String| {
        IdentitySource::from_name(&name).ok_or_else(|| {
            ApiError::invalid_request("logins must be some of password, token, certificate")
        })
    };
    names
        .map(|names| names.into_iter().map(parse).collect())
        .transpose()
}

fn user_response(image: &ClusterImage, name: &str) -> Result<Json<dto::User>, ApiError> {
    let user =
        ClusterUser::find(&image.resource_configs, name).map(|user| user_to_dto(image, user));
    user.map(Json)
        .ok_or_else(|| ApiError::not_found(format!("there is no user '{name}'")))
}

fn user_to_dto(image: &ClusterImage, user: ClusterUser) -> dto::User {
    let listed = allowed_login_methods(&image.resource_configs, &user.name);
    dto::User {
        logins: listed.map(|all| all.iter().map(|one| one.name().to_owned()).collect()),
        name: user.name,
        role: user.role.map(|role| role.name().to_owned()),
        mechanisms: user
            .credentials
            .iter()
            .map(|one| one.mechanism.name().to_owned())
            .collect(),
    }
}
