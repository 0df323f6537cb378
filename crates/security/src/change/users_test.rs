//! Tests the rules for changes of users and roles.

use super::test_cluster::{Cluster, kafka};
use super::*;
use crate::principal::ANONYMOUS;
use crate::secret::random_bytes;
use crate::user::{ClusterUser, LOGINS, allowed_login_methods, check_login_allowed};

impl Cluster {
    fn with_admin() -> Self {
        let mut cluster = Self::open();
        assert!(cluster.start(false));
        cluster
    }

    /// The role of a client, or why it cannot log in.
    fn role(&self, principal: &Principal) -> Result<Option<UserRole>, String> {
        check_login_allowed(&self.0.resource_configs, principal)
            .map_err(|error| error.to_string())?;
        Ok(UserRole::of_principal(&self.0.resource_configs, principal))
    }

    fn group_role(
        &mut self,
        actor: SecurityActor,
        group: &str,
        role: Option<UserRole>,
    ) -> Result<(), SecurityRefusalCause> {
        let group = group.to_owned();
        let result = self
            .run(actor, vec![SecurityChange::GroupRole { group, role }])
            .remove(0);
        result.map(drop).map_err(|refusal| refusal.cause)
    }

    /// Whether the password file takes effect.
    fn start(&mut self, resets: bool) -> bool {
        let change = UserChange::FirstAdministrator {
            credentials: vec![key()],
            resets,
        };
        self.user(SecurityActor::controller(), "admin", change)
            .unwrap()
    }

    fn user(
        &mut self,
        actor: SecurityActor,
        name: &str,
        change: UserChange,
    ) -> Result<bool, SecurityRefusalCause> {
        let result = self
            .run(
                actor,
                vec![SecurityChange::User {
                    name: name.to_owned(),
                    change,
                }],
            )
            .remove(0);
        result
            .map(|done| done.has_effect)
            .map_err(|refusal| refusal.cause)
    }
}

fn rest(user: &str) -> SecurityActor {
    SecurityActor::new(&Principal::user(user), "", RequestOrigin::Rest)
}

fn key() -> ScramCredential {
    ScramCredential::from_salted(ScramMechanism::Sha256, 4096, b"salt", &random_bytes::<32>())
}

fn create(role: UserRole) -> UserChange {
    UserChange::Create {
        role: Some(role),
        credentials: vec![key()],
        logins: None,
    }
}

fn update(role: UserRole, credentials: Option<Vec<ScramCredential>>) -> UserChange {
    UserChange::Update {
        role: RoleChange::Set(Some(role)),
        credentials,
        logins: None,
    }
}

fn list(logins: &[IdentitySource]) -> UserChange {
    UserChange::Update {
        role: RoleChange::Keep,
        credentials: None,
        logins: Some(logins.iter().copied().collect()),
    }
}

fn token(name: &str) -> Principal {
    Principal::token(name, None::<&str>)
}

#[test]
fn the_last_administrator_with_a_password_stays() {
    let without_password = UserChange::Create {
        role: Some(UserRole::Administer),
        credentials: Vec::new(),
        logins: None,
    };
    for loss in [
        UserChange::Delete,
        update(UserRole::Operate, None),
        update(UserRole::Administer, Some(Vec::new())),
        UserChange::RemoveCredential(ScramMechanism::Sha256),
    ] {
        let mut cluster = Cluster::with_admin();
        cluster
            .user(rest("admin"), "CN=tool", without_password.clone())
            .unwrap();
        assert_eq!(
            cluster.user(rest("admin"), "admin", loss.clone()),
            Err(SecurityRefusalCause::Conflict)
        );
        cluster
            .user(rest("admin"), "second", create(UserRole::Administer))
            .unwrap();
        let both = ["admin", "second"].map(|name| SecurityChange::User {
            name: name.to_owned(),
            change: loss.clone(),
        });
        assert!(
            matches!(cluster.run(rest("admin"), both.into())[..], [Ok(_), Err(_)]),
            "{loss:?}"
        );
    }
}

#[test]
fn no_kafka_permission_leads_to_a_role() {
    let mut cluster = Cluster::with_admin();
    cluster
        .user(rest("admin"), "reader", create(UserRole::Read))
        .unwrap();
    for change in [
        UserChange::SetCredential(key()),
        UserChange::RemoveCredential(ScramMechanism::Sha256),
        update(UserRole::Administer, None),
        UserChange::FirstAdministrator {
            credentials: vec![key()],
            resets: true,
        },
    ] {
        for actor in [
            kafka("billing"),
            kafka("reader"),
            // Whoever has a gateway's key can name this actor.
            kafka("admin"),
            kafka(ANONYMOUS),
            rest("reader"),
        ] {
            assert_eq!(
                cluster.user(actor, "reader", change.clone()),
                Err(SecurityRefusalCause::Forbidden)
            );
        }
    }
    assert_eq!(
        cluster.user(rest("admin"), "reader", update(UserRole::Operate, None)),
        Ok(true)
    );
}

#[test]
fn a_planted_password_gains_no_role() {
    let without_role = UserChange::Create {
        role: None,
        credentials: vec![key()],
        logins: None,
    };
    for (actor, plant) in [
        (kafka("billing"), UserChange::SetCredential(key())),
        (rest(ANONYMOUS), without_role),
    ] {
        let mut cluster = Cluster::with_admin();
        cluster.user(actor, "tool", plant).unwrap();
        // The planted key stays valid beside one for the other mechanism.
        let other = ScramCredential::from_salted(ScramMechanism::Sha512, 4096, b"salt", b"salted");
        cluster
            .user(kafka("admin"), "tool", UserChange::SetCredential(other))
            .unwrap();
        assert_eq!(
            cluster.user(rest("admin"), "tool", create(UserRole::Read)),
            Err(SecurityRefusalCause::Exists)
        );
        assert_eq!(
            cluster.user(rest("admin"), "tool", update(UserRole::Read, None)),
            Err(SecurityRefusalCause::Conflict)
        );
        let new = vec![key()];
        cluster
            .user(
                rest("admin"),
                "tool",
                update(UserRole::Read, Some(new.clone())),
            )
            .unwrap();
        assert_eq!(
            ClusterUser::find(&cluster.0.resource_configs, "tool")
                .unwrap()
                .credentials,
            new
        );
    }
}

#[test]
fn the_password_file_overrides_only_what_was_set_without_a_login() {
    let mut cluster = Cluster::open();
    cluster
        .user(rest(ANONYMOUS), "admin", create(UserRole::Administer))
        .unwrap();
    cluster
        .user(rest("admin"), "second", create(UserRole::Administer))
        .unwrap();
    assert!(cluster.start(false));
    assert!(!cluster.start(false));
    let new_password = || update(UserRole::Administer, Some(vec![key()]));
    cluster
        .user(rest(ANONYMOUS), "admin", new_password())
        .unwrap();
    assert!(cluster.start(false));
    cluster
        .user(rest("admin"), "second", new_password())
        .unwrap();
    cluster
        .user(rest("second"), "admin", UserChange::Delete)
        .unwrap();
    assert!(!cluster.start(false));
    assert!(cluster.start(true));
}

#[test]
fn some_names_are_no_users() {
    for name in ["", ANONYMOUS, "*", "a\0b", "a\nb", &"n".repeat(513)] {
        assert_eq!(
            Cluster::open().user(rest(ANONYMOUS), name, create(UserRole::Read)),
            Err(SecurityRefusalCause::Invalid)
        );
    }
}

#[test]
fn a_role_reaches_only_the_logins_that_its_user_lists() {
    let (mut cluster, admin) = (Cluster::with_admin(), Ok(Some(UserRole::Administer)));
    assert!(cluster.role(&token("admin")).is_err());
    let both = list(&[IdentitySource::Password, IdentitySource::Token]);
    assert_eq!(cluster.user(rest("admin"), "admin", both), Ok(true));
    // Another change keeps the list.
    let new_password = update(UserRole::Administer, Some(vec![key()]));
    assert_eq!(cluster.user(rest("admin"), "admin", new_password), Ok(true));
    assert_eq!(cluster.role(&token("admin")), admin);
    assert_eq!(cluster.role(&Principal::user("admin")), admin);
    assert!(cluster.role(&Principal::certificate("admin")).is_err());
    for (listed, cause) in [
        (&[IdentitySource::Token][..], SecurityRefusalCause::Conflict),
        (&[], SecurityRefusalCause::Invalid),
    ] {
        assert_eq!(
            cluster.user(rest("admin"), "admin", list(listed)),
            Err(cause)
        );
    }
    assert!(cluster.start(true));
    assert!(cluster.role(&token("admin")).is_err());
}

#[test]
fn users_without_a_list_of_logins_keep_their_role_where_it_was_meant() {
    let mut cluster = Cluster::with_admin();
    // As release 0.2 has stored a user.
    let stored = &mut cluster.0.resource_configs;
    for mut resource in ClusterUser::find(stored, "admin").unwrap().to_resources() {
        resource.configs = stored.get(resource.kind, &resource.name).clone();
        resource.configs.remove(LOGINS);
        stored.set(resource);
    }
    let without_password = UserChange::Create {
        role: Some(UserRole::Administer),
        credentials: Vec::new(),
        logins: None,
    };
    cluster
        .user(rest("admin"), "tool", without_password)
        .unwrap();
    assert_eq!(
        allowed_login_methods(&cluster.0.resource_configs, "admin"),
        None
    );
    for of in [token, Principal::certificate] {
        assert_eq!(cluster.role(&of("admin")), Ok(None));
        assert_eq!(cluster.role(&of("tool")), Ok(Some(UserRole::Administer)));
    }
    let namesake = SecurityActor::new(&token("admin"), "", RequestOrigin::Rest);
    assert_eq!(
        cluster.user(namesake, "tool", UserChange::Delete),
        Err(SecurityRefusalCause::Forbidden)
    );
    let decision = list(&[IdentitySource::Certificate]);
    assert_eq!(cluster.user(rest("admin"), "tool", decision), Ok(true));
    assert!(cluster.role(&token("tool")).is_err());
}

#[test]
fn a_client_has_the_highest_role_of_its_groups() {
    let mut cluster = Cluster::with_admin();
    let member = Principal::token("ann", ["staff", "ops", "other"]);
    let as_member = || SecurityActor::new(&member, "", RequestOrigin::Rest);
    for actor in [kafka("admin"), as_member()] {
        assert_eq!(
            cluster.group_role(actor, "ops", Some(UserRole::Read)),
            Err(SecurityRefusalCause::Forbidden)
        );
    }
    cluster
        .group_role(rest("admin"), "ops", Some(UserRole::Administer))
        .unwrap();
    cluster
        .group_role(as_member(), "staff", Some(UserRole::Read))
        .unwrap();
    assert_eq!(cluster.role(&member), Ok(Some(UserRole::Administer)));
    assert_eq!(cluster.role(&token("ops")), Ok(None));
    cluster.group_role(as_member(), "ops", None).unwrap();
    assert_eq!(cluster.role(&member), Ok(Some(UserRole::Read)));
    assert_eq!(
        cluster.group_role(rest("admin"), "ops", None),
        Err(SecurityRefusalCause::NotFound)
    );
}

#[test]
fn a_new_password_ends_the_old_one_for_both_mechanisms_if_it_was_set_for_both() {
    let mut cluster = Cluster::with_admin();
    let strong = || {
        ScramCredential::from_salted(ScramMechanism::Sha512, 4096, b"salt", &random_bytes::<32>())
    };
    let both = UserChange::Create {
        role: None,
        credentials: vec![key(), strong()],
        logins: None,
    };
    cluster.user(rest("admin"), "tool", both).unwrap();
    let mut set = |credential: &ScramCredential| {
        let change = UserChange::SetCredential(credential.clone());
        cluster.user(kafka("admin"), "tool", change).unwrap();
        ClusterUser::find(&cluster.0.resource_configs, "tool")
            .unwrap()
            .credentials
    };
    let new = [key(), strong()];
    assert_eq!(set(&new[1]), new[1..]);
    // The other mechanism can follow, and a repeated request removes nothing.
    assert_eq!(set(&new[0]), new);
    assert_eq!(set(&new[0]), new);
    // Credentials that were set one by one stay apart, as in Apache Kafka. Tools set one again with a new salt.
    let again = [key(), new[1].clone()];
    assert_eq!(set(&again[0]), again);
    // Only a gateway vouches for who has set this password.
    assert_eq!(
        cluster.user(rest("admin"), "tool", update(UserRole::Read, None)),
        Err(SecurityRefusalCause::Conflict)
    );
}

#[test]
fn a_deleted_password_ends_for_both_mechanisms_if_it_was_set_for_both() {
    let mut cluster = Cluster::with_admin();
    let strong = ScramCredential::from_salted(ScramMechanism::Sha512, 4096, b"salt", b"salted");
    let both = UserChange::Create {
        role: None,
        credentials: vec![key(), strong.clone()],
        logins: None,
    };
    cluster.user(rest("admin"), "tool", both).unwrap();
    // A change that keeps the password does not forget how it was set.
    cluster
        .user(rest("admin"), "tool", list(&[IdentitySource::Password]))
        .unwrap();
    let remove = || UserChange::RemoveCredential(ScramMechanism::Sha512);
    cluster.user(kafka("admin"), "tool", remove()).unwrap();
    assert_eq!(ClusterUser::find(&cluster.0.resource_configs, "tool"), None);

    // Credentials that were set one by one stay apart, as in Apache Kafka.
    let weak = key();
    for change in [
        UserChange::SetCredential(weak.clone()),
        UserChange::SetCredential(strong),
        remove(),
    ] {
        cluster.user(kafka("admin"), "tool", change).unwrap();
    }
    let left = ClusterUser::find(&cluster.0.resource_configs, "tool").unwrap();
    assert_eq!(left.credentials, [weak]);
}
