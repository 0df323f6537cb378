//! Users, ACLs and quotas: forwarding, races, the audit log, the first administrator, and where credentials may be.

mod restores;

use std::os::unix::fs::PermissionsExt as _;

use chronik_client::rpc::ServiceRole;
use chronik_controller_core::controller::ControllerHandle;
use chronik_controller_core::rpc::watch::WatchRpc;
use chronik_controller_core::security::{self, find_user};
use chronik_controller_metadata::command::{Command, CommandOutcome};
use chronik_proto::v1::{self, security_client::SecurityClient, watch_server::Watch};
use chronik_security::acl::Acl;
use chronik_security::change::{
    RequestOrigin, RoleChange, SecurityActor, SecurityChange, SecurityChangeBatch, UserChange,
};
use chronik_security::credential::{ScramCredential, ScramMechanism};
use chronik_security::principal::Principal;
use chronik_security::quota::{EntityQuotas, QuotaChange, QuotaEntity, QuotaKey};
use chronik_security::secret::Secret;
use chronik_security::user::{ClusterUser, UserRole};
use chronik_types::cluster_image::ClusterImage;
use chronik_types::resource_configs::ResourceKind;
use futures::future::join_all;
use serde_json::{Value, json};

use crate::common::{Group, Watcher, until};

async fn start(count: usize, configure: impl FnOnce(&mut Group)) -> Group {
    let mut group = Group::unstarted(count).await;
    configure(&mut group);
    group.restart_all().await;
    group.leader().await;
    group
}

/// As `user` through REST. Repeated if the leader changes.
async fn change(
    controller: &ControllerHandle,
    user: &str,
    changes: Vec<SecurityChange>,
) -> security::SecurityChangeResult {
    let batch = SecurityChangeBatch::new(
        SecurityActor::new(&Principal::user(user), "127.0.0.1", RequestOrigin::Rest),
        changes,
    );
    until("a change", async || {
        let changed = security::submit_batch(controller, batch.clone()).await.ok();
        changed.filter(|changed| changed.image.is_some())
    })
    .await
}

fn key() -> ScramCredential {
    ScramCredential::from_salted(ScramMechanism::Sha256, 4096, b"salt", b"salted")
}

fn user(name: &str, change: UserChange) -> SecurityChange {
    SecurityChange::User {
        name: name.to_owned(),
        change,
    }
}

fn new_admin(name: &str) -> SecurityChange {
    user(
        name,
        UserChange::Create {
            role: Some(UserRole::Administer),
            credentials: vec![key()],
            logins: None,
        },
    )
}

fn acl(topic: impl ToString) -> Acl {
    serde_json::from_value(json!([
        "TOPIC",
        "LITERAL",
        topic.to_string(),
        "User:billing",
        "*",
        "READ",
        "ALLOW"
    ]))
    .unwrap()
}

fn quota(key: QuotaKey) -> SecurityChange {
    let entity = QuotaEntity::new([("user", Some("billing"))]).unwrap();
    SecurityChange::Quota(QuotaChange::new(&entity, [(key.name(), Some(5.0))]).unwrap())
}

fn count(image: &ClusterImage, kind: ResourceKind) -> usize {
    image.resource_configs.of_kind(kind).len()
}

/// Restarts the only controller. Returns whether, as soon as it is ready, `admin` has the file's password.
async fn restart_with_password(group: &mut Group, password: &str) -> bool {
    let path = group.config(0).data_dir.with_file_name("admin.password");
    std::fs::write(&path, format!("{password}\r\n")).unwrap();
    group.security.admin_password_file = Some(path);
    group.stop(0).await;
    group.restart(0).await;
    until("readiness", async || {
        group
            .http_get(0, "/readyz")
            .await
            .contains("200 OK")
            .then_some(())
    })
    .await;
    let admin = find_user(group.controller(0), "admin").unwrap();
    assert_eq!(admin.role, Some(UserRole::Administer));
    admin
        .credentials
        .iter()
        .all(|one| one.verify_password(&Secret::new(password)))
}

#[tokio::test]
async fn concurrent_changes_through_all_controllers_lose_nothing() {
    let group = start(3, |_| {}).await;
    let names = ["a", "b", "c"];
    change(
        group.controller(0),
        "ANONYMOUS",
        names.map(new_admin).into(),
    )
    .await;
    let changed = join_all((0..3).map(|index| {
        let changes = vec![
            quota(QuotaKey::ALL[index]),
            user(names[index], UserChange::Delete),
        ];
        change(group.controller(index), "ANONYMOUS", changes)
    }))
    .await;
    let image = changed
        .into_iter()
        .filter_map(|one| one.image)
        .max_by_key(|image| image.revision)
        .unwrap();
    assert_eq!(
        EntityQuotas::all(&image.resource_configs)
            .next()
            .unwrap()
            .values
            .len(),
        3
    );
    assert_eq!(ClusterUser::all(&image.resource_configs).len(), 1);
    until("a report of each controller", async || {
        let members = security::fetch_security_reports(group.controller(1))
            .await
            .ok()?;
        (members.iter().filter(|one| one.report.is_some()).count() == 3).then_some(())
    })
    .await;
}

#[tokio::test]
async fn ten_thousand_acls_take_one_revision_and_outdate_an_earlier_plan() {
    let mut group = start(1, |_| {}).await;
    let before = group.controller(0).image().revision;
    change(
        group.controller(0),
        "ANONYMOUS",
        (0..10_000).map(acl).map(SecurityChange::AddAcl).collect(),
    )
    .await;
    let late = Command::ChangeSecurity {
        based_on: 0,
        resources: vec![acl("late").to_resource_entry()],
    };
    assert_eq!(
        group.controller(0).propose(late).await.unwrap(),
        CommandOutcome::Outdated
    );
    let metrics = group.http_get(0, "/metrics").await;
    assert!(
        metrics.contains("security_entries{kind=\"acl\"} 10000\n"),
        "{metrics}"
    );
    assert!(metrics.contains(&format!("security_revision {}\n", before + 1)));
    group.stop(0).await;
    group.restart(0).await;
    assert_eq!(
        count(
            &group.controller(group.leader().await).image(),
            ResourceKind::Acl
        ),
        10_000
    );
}

#[tokio::test]
async fn the_leaders_audit_log_names_the_user_behind_a_gateway() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let group = start(3, |group| {
        group.security.audit_log = Some(log.path().to_owned())
    })
    .await;
    let mut gateway = SecurityClient::new(group.channel(group.follower_of(group.leader().await)));
    let mut ask = async |via| {
        let changes = vec![
            user("tool", UserChange::SetCredential(key())),
            new_admin("planted"),
        ];
        let batch = SecurityChangeBatch::new(
            SecurityActor::new(&Principal::user("billing"), "127.0.0.1", via),
            changes,
        )
        .encode();
        gateway
            .change_for_client(v1::ChangeSecurityRequest {
                batch,
                is_unverified: false,
            })
            .await
    };
    for via in [RequestOrigin::Rest, RequestOrigin::Controller] {
        assert_eq!(
            ask(via).await.unwrap_err().code(),
            tonic::Code::PermissionDenied
        );
    }
    until("an answer", async || {
        ask(RequestOrigin::Kafka("clients".to_owned())).await.ok()
    })
    .await;
    let text = until("both lines", async || {
        let text = std::fs::read_to_string(log.path()).unwrap();
        (text.contains("denied") && text.contains("set-credential") && text.ends_with('\n'))
            .then_some(text)
    })
    .await;
    assert!(!text.contains(&key().encode()));
    for line in text.lines() {
        let line: Value = serde_json::from_str(line).unwrap();
        assert_eq!(
            [&line["principal"], &line["host"], &line["listener"]],
            ["User:billing", "127.0.0.1", "clients"]
        );
        assert!(
            line["reason"].as_str().unwrap().starts_with("unverified"),
            "{line}"
        );
    }
}

#[tokio::test]
async fn changes_and_lost_audit_lines_are_counted() {
    let folder = tempfile::tempdir().unwrap();
    let group = start(1, |group| {
        group.security.audit_log = Some(folder.path().join("audit"))
    })
    .await;
    drop(folder);
    change(
        group.controller(0),
        "ANONYMOUS",
        vec![SecurityChange::AddAcl(acl(""))],
    )
    .await;
    let metrics = until("a lost line", async || {
        Some(group.http_get(0, "/metrics").await)
            .filter(|text| !text.contains("audit_lines_lost_total 0"))
    })
    .await;
    assert!(
        metrics.contains("security_changes_total{kind=\"acl\",result=\"refused\"} 1"),
        "{metrics}"
    );
}

#[tokio::test]
async fn the_password_file_replaces_a_planted_password_and_resets_a_lost_one() {
    let mut group = start(1, |_| {}).await;
    change(group.controller(0), "ANONYMOUS", vec![new_admin("admin")]).await;
    assert!(restart_with_password(&mut group, "first").await);
    let lose = UserChange::Update {
        role: RoleChange::Keep,
        credentials: Some(vec![key()]),
        logins: None,
    };
    change(group.controller(0), "admin", vec![user("admin", lose)]).await;
    assert!(!restart_with_password(&mut group, "first").await);
    group.security.reset_admin = true;
    assert!(restart_with_password(&mut group, "second").await);
    let reset = find_user(group.controller(0), "admin");
    restart_with_password(&mut group, "second").await;
    assert_eq!(find_user(group.controller(0), "admin"), reset);
}

#[tokio::test]
async fn a_watcher_that_does_not_ask_gets_no_credentials() {
    let group = start(1, |_| {}).await;
    change(
        group.controller(0),
        "ANONYMOUS",
        vec![new_admin("in-image")],
    )
    .await;
    let mut watcher = Watcher::open(group.channel(0), ClusterImage::default()).await;
    watcher
        .until("the image", |image| count(image, ResourceKind::Role) == 1)
        .await;
    change(
        group.controller(0),
        "ANONYMOUS",
        vec![new_admin("in-change")],
    )
    .await;
    watcher
        .until("the change", |image| count(image, ResourceKind::Role) == 2)
        .await;
    assert_eq!(count(&watcher.image, ResourceKind::Credentials), 0);
}

#[tokio::test]
async fn a_brokers_certificate_gets_no_credentials_even_if_it_asks() {
    let group = start(1, |_| {}).await;
    change(group.controller(0), "ANONYMOUS", vec![new_admin("admin")]).await;
    let service = WatchRpc::new(group.controller(0).clone(), Default::default());
    for (role, expected) in [(ServiceRole::Broker, 0), (ServiceRole::Gateway, 1)] {
        let mut request = tonic::Request::new(v1::WatchRequest {
            with_credentials: true,
            ..Default::default()
        });
        request.extensions_mut().insert(role);
        let mut events = service
            .watch_image(request)
            .await
            .unwrap()
            .into_inner()
            .into_inner();
        let image = events.recv().await.unwrap().unwrap().image.unwrap();
        assert_eq!(
            count(
                &chronik_proto::decode_image(image).unwrap(),
                ResourceKind::Credentials
            ),
            expected
        );
    }
}

#[tokio::test]
async fn the_database_is_private_also_after_an_earlier_release_wrote_it() {
    let mut group = start(1, |_| {}).await;
    let files = ["", "-wal", "-shm"].map(|suffix| {
        group
            .config(0)
            .data_dir
            .join(format!("controller.db{suffix}"))
    });
    let modes = || {
        files
            .each_ref()
            .map(|file| file.metadata().unwrap().permissions().mode() & 0o777)
    };
    assert_eq!(modes(), [0o600; 3]);
    group.stop(0).await;
    for file in &files[..2] {
        let left = std::fs::File::options()
            .append(true)
            .create(true)
            .open(file)
            .unwrap();
        left.set_permissions(std::fs::Permissions::from_mode(0o644))
            .unwrap();
    }
    group.restart(0).await;
    assert_eq!(modes(), [0o600; 3]);
}

#[tokio::test]
async fn the_audit_log_can_be_in_a_data_folder_that_does_not_exist_yet() {
    let group = start(1, |group| {
        let folder = group.config(0).data_dir;
        assert!(!folder.exists());
        group.security.audit_log = Some(folder.join("audit.log"));
    })
    .await;
    assert!(group.config(0).data_dir.join("audit.log").is_file());
}
