//! The sessions that have ended by a logout, and the users that an administrator has logged out, as the image stores
//! them.
//!
//! Invariant: no session that has ended becomes valid again. The list of sessions is bounded: what is dropped from it
//! raises a mark, and all sessions that began up to that mark have ended. No clock takes part in this. The mark of an
//! administrator is a time of the controller's clock, because tokens say only when they were issued. It stays for good.

use chronik_types::resource_configs::{ConfigValues, ResourceConfigs, ResourceEntry, ResourceKind};
use serde::{Deserialize, Serialize};

use crate::principal::Principal;

const KIND: ResourceKind = ResourceKind::Logouts;
/// Each user has a mark of its own, so its logouts end no sessions of others.
const SESSIONS_PER_USER_MAX: usize = 8;
const USERS_MAX: usize = 4096;
/// In the place of a session's id: the mark. In the place of a user: all users.
const ALL: &str = "*";
/// In the place of a user's source: the mark of an administrator. It also refuses access tokens, and is never dropped.
const EVERY_SOURCE: &str = "every:";

/// An administrator has logged the user out since the token was issued.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum LoggedOutError {
    #[error("an administrator has logged the user out since this token was issued; get a new one")]
    OlderToken,
    #[error("an administrator has logged the user out, so its tokens need the claim 'iat'")]
    UndatedToken,
}

/// Identifies the session of a browser, and all copies of its cookie.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrowserSession {
    /// The source and name of its user.
    user: String,
    id: String,
    /// Seconds since 1970, as the token says.
    began: u64,
}

impl BrowserSession {
    /// `id` is base64, and no secret.
    pub fn new(principal: &Principal, id: String, began: u64) -> Self {
        let user = format!("{}:{}", principal.source().name(), principal.name());
        Self { user, id, began }
    }

    pub fn started_at(&self) -> u64 {
        self.began
    }

    pub fn is_logged_out(&self, resources: &ResourceConfigs) -> bool {
        let lists = [self.user.as_str(), ALL].map(|user| resources.get(KIND, user));
        let (_, name) = self.user.split_once(':').unwrap_or_default();
        check_issued_after_logout(resources, name, Some(self.began)).is_err()
            || (lists.into_iter())
                .any(|list| list.contains_key(&self.id) || logout_cutoff(list) >= Some(self.began))
    }

    /// What to store, so that this session has ended.
    pub(crate) fn logout_resources(&self, resources: &ResourceConfigs) -> Vec<ResourceEntry> {
        if self.is_logged_out(resources) {
            return Vec::new();
        }
        let mut own = resources.cloned_resource(KIND, self.user.clone());
        let mut changed = Vec::new();
        if own.configs.is_empty() && resources.of_kind(KIND).len() > USERS_MAX {
            let users = resources.of_kind(KIND).iter();
            let users = users.filter(|(user, _)| *user != ALL && !user.starts_with(EVERY_SOURCE));
            let latest =
                users.map(|(user, list)| (list.values().map(|at| parse_seconds(at)).max(), user));
            if let Some((Some(began), user)) = latest.min() {
                let mut all = resources.cloned_resource(KIND, ALL.to_owned());
                raise_logout_cutoff(&mut all.configs, began);
                changed = vec![ResourceEntry::tombstone(KIND, user.clone()), all];
            }
        }
        own.configs.insert(self.id.clone(), self.began.to_string());
        let listed = own.configs.iter().filter(|(id, _)| *id != ALL);
        let listed = Vec::from_iter(listed.map(|(id, at)| (parse_seconds(at), id.clone())));
        if listed.len() > SESSIONS_PER_USER_MAX
            && let Some((began, id)) = listed.into_iter().min()
        {
            own.configs.remove(&id);
            raise_logout_cutoff(&mut own.configs, began);
        }
        changed.push(own);
        changed
    }
}

/// Refuses a token of the user `name` unless it was issued after the user was last logged out.
pub fn check_issued_after_logout(
    resources: &ResourceConfigs,
    name: &str,
    issued_at: Option<u64>,
) -> Result<(), LoggedOutError> {
    match (
        logout_cutoff(resources.get(KIND, &[EVERY_SOURCE, name].concat())),
        issued_at,
    ) {
        (Some(_), None) => Err(LoggedOutError::UndatedToken),
        (Some(mark), Some(issued_at)) if issued_at <= mark => Err(LoggedOutError::OlderToken),
        _ => Ok(()),
    }
}

/// What to store, so that all sessions and tokens of the user have ended that began up to `at`.
pub(crate) fn logout_user_resource(
    resources: &ResourceConfigs,
    name: &str,
    at: u64,
) -> ResourceEntry {
    let mut own = resources.cloned_resource(KIND, [EVERY_SOURCE, name].concat());
    raise_logout_cutoff(&mut own.configs, at);
    own
}

fn logout_cutoff(list: &ConfigValues) -> Option<u64> {
    list.get(ALL).map(|mark| parse_seconds(mark))
}

fn raise_logout_cutoff(list: &mut ConfigValues, began: u64) {
    let before = logout_cutoff(list).unwrap_or(0);
    list.insert(ALL.to_owned(), began.max(before).to_string());
}

/// An unreadable mark ends all sessions.
fn parse_seconds(stored: &str) -> u64 {
    stored.parse().unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use chronik_types::cluster_image::ClusterImage;

    use super::*;
    use crate::change::{
        RequestOrigin, SecurityActor, SecurityChange, SecurityChangeBatch, SecurityRefusalCause,
    };

    fn session(user: &str, began: u64) -> BrowserSession {
        BrowserSession::new(&Principal::user(user), format!("id{began}"), began)
    }

    fn end(resources: &mut ResourceConfigs, session: &BrowserSession) {
        for resource in session.logout_resources(resources) {
            resources.set(resource);
        }
    }

    #[test]
    fn a_logout_ends_only_its_own_session() {
        let mut resources = ResourceConfigs::default();
        end(&mut resources, &session("ana", 20));
        assert!(session("ana", 20).is_logged_out(&resources));
        let of_provider =
            BrowserSession::new(&Principal::token("ana", ["a"]), "id20".to_owned(), 20);
        for other in [session("ana", 10), session("bo", 20), of_provider] {
            assert!(!other.is_logged_out(&resources), "{other:?}");
        }
    }

    #[test]
    fn many_logouts_of_one_user_revive_no_session_and_end_none_of_others() {
        let mut resources = ResourceConfigs::default();
        let ended = Vec::from_iter((1..=100).map(|number| session("ana", number * 37 % 101)));
        for (index, one) in ended.iter().enumerate() {
            end(&mut resources, one);
            assert!(
                ended[..=index]
                    .iter()
                    .all(|one| one.is_logged_out(&resources))
            );
            assert!(resources.get(KIND, &one.user).len() <= SESSIONS_PER_USER_MAX + 1);
        }
        assert!(!session("ana", 101).is_logged_out(&resources));
        assert!(!session("bo", 1).is_logged_out(&resources));
    }

    #[test]
    fn logouts_of_many_users_revive_no_session() {
        let mut resources = ResourceConfigs::default();
        let numbers = 1..=USERS_MAX as u64 + 10;
        let ended = Vec::from_iter(numbers.map(|number| session(&format!("u{number}"), number)));
        for one in &ended {
            end(&mut resources, one);
        }
        assert!(resources.of_kind(KIND).len() <= USERS_MAX + 2);
        assert!(ended.iter().all(|one| one.is_logged_out(&resources)));
        assert!(!session("another", 11).is_logged_out(&resources));
    }

    #[test]
    fn an_administrator_ends_all_older_sessions_and_tokens_of_one_name_for_good() {
        let mut resources = ResourceConfigs::default();
        resources.set(logout_user_resource(&resources, "a:na", 50_000));
        resources.set(logout_user_resource(&resources, "a:na", 10));
        for number in 1..=USERS_MAX as u64 + 10 {
            end(
                &mut resources,
                &session(&format!("u{number}"), 60_000 + number),
            );
        }
        for (name, issued_at, expected) in [
            ("a:na", Some(50_000), Err(LoggedOutError::OlderToken)),
            ("a:na", None, Err(LoggedOutError::UndatedToken)),
            ("a:na", Some(50_001), Ok(())),
            ("u1", None, Ok(())),
        ] {
            assert_eq!(
                check_issued_after_logout(&resources, name, issued_at),
                expected
            );
        }
        resources.set(logout_user_resource(&resources, "a:na", 90_000));
        let of_provider =
            BrowserSession::new(&Principal::token("a:na", ["a"]), "id".to_owned(), 90_000);
        assert!(
            session("a:na", 90_000).is_logged_out(&resources)
                && of_provider.is_logged_out(&resources)
        );
        assert!(!session("a:na", 90_001).is_logged_out(&resources));
    }

    #[test]
    fn a_logout_comes_from_rest() {
        let kafka = RequestOrigin::Kafka("outside".to_owned());
        for (via, expected) in [
            (kafka, Err(SecurityRefusalCause::Forbidden)),
            (RequestOrigin::Rest, Ok(())),
        ] {
            let actor = SecurityActor::new(&Principal::user("ana"), "", via);
            let mut plan =
                SecurityChangeBatch::new(actor, vec![SecurityChange::Logout(session("ana", 1))])
                    .plan(&ClusterImage::default());
            let result = plan.results.remove(0).map(drop);
            assert_eq!(result.map_err(|refusal| refusal.cause), expected);
            assert_eq!(plan.resources.len(), usize::from(expected.is_ok()));
        }
    }
}
