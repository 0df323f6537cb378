//! Tests that each gap in a secured cluster is found, and nothing else.

use chronik_security::change::{
    RequestOrigin, RoleChange, SecurityActor, SecurityChange, SecurityChangeBatch, UserChange,
};
use chronik_security::credential::{ScramCredential, ScramMechanism};
use chronik_security::principal::IdentitySource;
use chronik_types::cluster_level::ClusterLevel;
use chronik_types::facts::ClusterFact;
use chronik_types::resource_configs::{ResourceEntry, ResourceKind};
use v1::security_report::{Certificate, Listener};

use super::*;

fn key() -> ScramCredential {
    ScramCredential::from_salted(ScramMechanism::Sha256, 4096, b"salt", b"salted")
}

fn with_user(
    mut image: ClusterImage,
    actor: SecurityActor,
    name: &str,
    change: UserChange,
) -> ClusterImage {
    let batch = SecurityChangeBatch::new(
        actor,
        vec![SecurityChange::User {
            name: name.to_owned(),
            change,
        }],
    );
    for resource in batch.plan(&image).resources {
        image.resource_configs.set(resource);
    }
    image
}

/// Removes what release 0.2 did not store about a user.
fn store_as_release_0_2(image: &mut ClusterImage, name: &str) {
    for kind in [ResourceKind::Role, ResourceKind::Credentials] {
        let mut configs = image.resource_configs.get(kind, name).clone();
        configs.retain(|key, _| key != "logins" && key != "one-password");
        image.resource_configs.set(ResourceEntry {
            kind,
            name: name.to_owned(),
            configs,
        });
    }
}

fn secured_image() -> ClusterImage {
    let mut image = ClusterImage::default();
    image.set_fact(ClusterFact::Level(ClusterLevel::TOP));
    image.set_fact(ClusterFact::SecurityRevision(7));
    with_user(
        image,
        SecurityActor::controller(),
        "admin",
        UserChange::FirstAdministrator {
            credentials: vec![key()],
            resets: false,
        },
    )
}

fn secured_report() -> v1::SecurityReport {
    v1::SecurityReport {
        service_tls: "require".to_owned(),
        http_tls: "required".to_owned(),
        http_login: true,
        certificates: vec![Certificate {
            setting: String::new(),
            expires_unix_seconds: EXPIRY_DAYS * DAY_SECONDS,
        }],
        revision: 7,
        acls: "enforce".to_owned(),
        listeners: vec![Listener {
            encrypts: true,
            authenticates: true,
            ..Default::default()
        }],
        ..Default::default()
    }
}

/// `open/warnings`, with a controller and a gateway that both send `report`.
fn kinds(image: &ClusterImage, report: Option<v1::SecurityReport>) -> String {
    let members = ["controller", "gateway"].map(|role| v1::MemberSecurity {
        role: role.to_owned(),
        id: "1".to_owned(),
        report: report.clone(),
    });
    collect_findings(image, &members, 0)
        .map(|found| {
            found
                .into_iter()
                .map(|one| one.kind)
                .collect::<Vec<_>>()
                .join(" ")
        })
        .join("/")
}

#[test]
fn each_weak_setting_is_found() {
    let with = |change: fn(&mut v1::SecurityReport)| {
        let mut report = secured_report();
        change(&mut report);
        kinds(&secured_image(), Some(report))
    };
    assert_eq!(with(|_| {}), "/");
    assert_eq!(with(|r| r.service_tls = "dial".into()), "service-tls/");
    assert_eq!(with(|r| r.http_tls = "optional".into()), "http-tls/");
    assert_eq!(with(|r| r.http_login = false), "rest-login/open-metrics");
    assert_eq!(
        with(|r| r.listeners[0].encrypts = false),
        "plaintext-listener/"
    );
    assert_eq!(
        with(|r| r.listeners[0].authenticates = false),
        "anonymous-listener/"
    );
    assert_eq!(with(|r| r.acls = "log".into()), "acls/");
    assert_eq!(
        with(|r| r.allow_everyone_if_no_acl_found = true),
        "allow-everyone/"
    );
    assert_eq!(
        with(|r| r.certificates[0].expires_unix_seconds -= 1),
        "/certificate-expiry"
    );
    assert_eq!(with(|r| r.reset_admin = true), "/reset-admin");
    assert_eq!(with(|r| r.revision = 6), "/gateway-lag");
    assert_eq!(with(|r| r.audit_log = Some(false)), "/audit-log");
    assert_eq!(
        with(|r| r.sends_telemetry_in_plaintext = true),
        "/plaintext-collector"
    );
    assert_eq!(with(|r| r.has_plaintext_bucket = true), "/plaintext-bucket");
    assert_eq!(
        with(|r| r.plaintext_mirrors = vec!["m".into()]),
        "/plaintext-mirror"
    );
}

#[test]
fn an_upgraded_cluster_must_say_how_its_users_with_roles_log_in() {
    let without_password = UserChange::Create {
        role: Some(UserRole::Read),
        credentials: Vec::new(),
        logins: None,
    };
    let admin = SecurityActor::new(&Principal::user("admin"), "", RequestOrigin::Rest);
    let mut image = with_user(secured_image(), admin.clone(), "tool", without_password);
    store_as_release_0_2(&mut image, "admin");
    store_as_release_0_2(&mut image, "tool");
    assert_eq!(
        kinds(&image, Some(secured_report())),
        "/role-by-name undecided-logins"
    );
    for (name, source) in [
        ("admin", IdentitySource::Password),
        ("tool", IdentitySource::Token),
    ] {
        let change = UserChange::Update {
            role: RoleChange::Keep,
            credentials: None,
            logins: Some([source].into()),
        };
        image = with_user(image, admin.clone(), name, change);
    }
    assert_eq!(kinds(&image, Some(secured_report())), "/");
}

#[test]
fn credentials_that_may_be_of_two_passwords_are_found() {
    let admin = || SecurityActor::new(&Principal::user("admin"), "", RequestOrigin::Rest);
    let strong =
        |salted: &[u8]| ScramCredential::from_salted(ScramMechanism::Sha512, 4096, b"salt", salted);
    let finds =
        |image: &ClusterImage| kinds(image, Some(secured_report())).contains("two-passwords");
    let create = UserChange::Create {
        role: None,
        credentials: vec![key(), strong(b"old")],
        logins: None,
    };
    let mut image = with_user(secured_image(), admin(), "tool", create);
    store_as_release_0_2(&mut image, "tool");
    assert!(finds(&image));
    let set_again = UserChange::Update {
        role: RoleChange::Keep,
        credentials: Some(vec![key(), strong(b"new")]),
        logins: None,
    };
    image = with_user(image, admin(), "tool", set_again);
    assert!(!finds(&image));
    for credential in [key(), strong(b"new")] {
        let client = SecurityActor::new(
            &Principal::user("admin"),
            "",
            RequestOrigin::Kafka(String::new()),
        );
        image = with_user(
            image,
            client,
            "other",
            UserChange::SetCredential(credential),
        );
    }
    assert!(finds(&image));
}

#[test]
fn a_member_without_a_report_counts_as_open() {
    assert_eq!(
        kinds(&ClusterImage::default(), None),
        "no-report/no-administrator"
    );
}

#[test]
fn users_made_without_a_login_are_found() {
    let kafka = RequestOrigin::Kafka(String::new());
    for (principal, via, expected) in [
        (
            Principal::anonymous(),
            RequestOrigin::Rest,
            "unconfirmed-user/",
        ),
        (Principal::anonymous(), kafka.clone(), "unconfirmed-user/"),
        (Principal::user("billing"), kafka, "/"),
    ] {
        let image = with_user(
            secured_image(),
            SecurityActor::new(&principal, "", via),
            "tool",
            UserChange::SetCredential(key()),
        );
        assert_eq!(kinds(&image, Some(secured_report())), expected);
    }
}

#[test]
fn broad_and_ineffective_acls_are_found() {
    for (principal, topic, host, authenticates, expected) in [
        ("User:ANONYMOUS", "*", "*", true, "anonymous-acl/"),
        ("User:ANONYMOUS", "public", "127.0.0.1", true, "/"),
        ("User:*", "*", "*", true, "/broad-acl"),
        (
            "User:*",
            "*",
            "*",
            false,
            "anonymous-listener anonymous-acl/",
        ),
        ("User:billing", "*", "0:0:0:0:0:0:0:1", true, "/"),
        ("User:billing", "t", "::1", true, "/unmatched-host"),
        ("User:billing", "t", "127.0.0.0/8", true, "/"),
        ("User:billing", "t", "127.0.0.0/33", true, "/unmatched-host"),
    ] {
        let acl = Acl {
            resource_type: ResourceType::Topic,
            pattern_type: PatternType::Literal,
            resource_name: topic.to_owned(),
            principal: principal.to_owned(),
            host: host.to_owned(),
            operation: Operation::Read,
            permission: Permission::Allow,
        };
        let (mut image, mut report) = (secured_image(), secured_report());
        image.resource_configs.set(acl.to_resource_entry());
        report.listeners[0].authenticates = authenticates;
        assert_eq!(kinds(&image, Some(report)), expected, "{acl}");
    }
}
