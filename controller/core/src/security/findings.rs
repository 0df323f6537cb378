//! Finds what is still open, from the members' reports and from the stored users and ACLs. No I/O.

use std::collections::BTreeMap;

use chronik_proto::v1;
use chronik_rest_types::SecurityFinding;
use chronik_security::acl::{
    ANY_USER, Acl, Operation, PatternType, Permission, ResourceType, WILDCARD,
};
use chronik_security::change::{CredentialTrust, security_revision};
use chronik_security::principal::Principal;
use chronik_security::quota::EntityQuotas;
use chronik_security::unmatched::UnmatchedRule;
use chronik_security::user::{
    ClusterUser, UserRole, allowed_login_methods, credentials_share_password,
};
use chronik_types::cluster_image::ClusterImage;
use chronik_types::resource_configs::ResourceConfigs;

const SUBJECTS_MAX: usize = 100;
const DAY_SECONDS: i64 = 24 * 60 * 60;
/// Less than the 30 days before the end at which cert-manager renews by default.
const EXPIRY_DAYS: i64 = 14;

macro_rules! kinds {
    ($($kind:ident $name:literal $detail:literal $advice:literal;)*) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        enum Kind { $($kind),* }

        impl Kind {
            /// Name, detail and advice.
            fn texts(self) -> [&'static str; 3] {
                match self { $(Self::$kind => [$name, $detail, $advice]),* }
            }
        }
    };
}

// In the order in which an operator closes them. From `FIRST_WARNING` on, they leave nothing open.
kinds! {
    NoReport "no-report" "no report: not running, or just started"
        "start each, and ask again";
    ServiceTls "service-tls" "gRPC needs no certificate, so anyone can act as a service, past all other checks"
        "set [service-tls] on all services, in three rounds: mode accept, dial, then require";
    HttpTls "http-tls" "the HTTP port serves without TLS"
        "set [http-tls], without allow-plaintext";
    RestLogin "rest-login" "anyone who reaches the REST port is an administrator"
        "set security.admin-password-file and security.rest-login";
    GatewayRest "gateway-rest-login" "a gateway's REST port serves records without a login"
        "set security.rest-login on the gateway, or remove its rest-listen";
    UnconfirmedUser "unconfirmed-user"
        "users and roles of groups created without authentication, directly or through another such user"
        "as the administrator of security.admin-password-file, delete each, or set its password and role again";
    AnonymousListener "anonymous-listener" "clients connect without authentication"
        "move the clients to a listener with SASL or required certificates, then remove this one";
    PlaintextListener "plaintext-listener" "records and logins travel without TLS"
        "move the clients to a listener with SASL_SSL or SSL, then remove this one";
    Acls "acls" "ACLs are not enforced, so every client may do everything"
        "add ACLs with security.acls = \"log\" until nothing would be denied, then set it to \"enforce\"";
    AllowEveryone "allow-everyone" "every client may use whatever no ACL covers"
        "add the missing ACLs, then remove security.allow-everyone-if-no-acl-found";
    AnonymousAcl "anonymous-acl" "broad rights for clients without a login"
        "remove them with `chronik acl remove` once those clients log in";
    Expiry "certificate-expiry" "certificates at the end of their validity"
        "replace the files; the services load them without a restart";
    NoAdministrator "no-administrator" "no administrator has a password"
        "set security.admin-password-file on the controllers";
    ResetAdmin "reset-admin" "each start resets the administrator's password"
        "remove security.reset-admin";
    ShortPassword "short-password" "administrators that have logged in with a password of fewer than 8 characters"
        "give each a long, random password with `chronik user set`";
    RoleByName "role-by-name" "any token or certificate with the name of one of these users has its role"
        "say how each logs in: `chronik user set NAME --logs-in-with token` or `certificate`";
    UndecidedLogins "undecided-logins"
        "a token or certificate with the name of one of these users has its ACLs, but not its role"
        "run `chronik user set NAME --logs-in-with password`, adding token or certificate";
    TwoPasswords "two-passwords" "these users may have a different password for each SCRAM mechanism, and both log in"
        "run `chronik user set NAME`, which sets one for both; the same password will do";
    Lag "gateway-lag" "the last change of users, ACLs or quotas had not arrived at the last heartbeat"
        "if this lasts, check the connections to the controllers, and between them";
    BroadAcl "broad-acl" "broad rights for every user"
        "replace them with ACLs for single users";
    UnmatchedHost "unmatched-host" "ACLs whose host matches no client"
        "name a network or an address; an IPv6 address needs all eight groups, in lower case without leading zeros";
    UnmatchedAcl "unmatched-acl" "ACLs that may not match what they seem to name, so a denial among them may deny nothing"
        "unless a name is meant exactly so, add the right ACL, and remove this one with `chronik acl remove`";
    UnmatchedQuota "unmatched-quota" "quotas that may not apply to the clients that they seem to name"
        "unless a name is meant exactly so, set the right quota, and delete this one with `chronik quota delete`";
    AuditLog "audit-log" "there is no audit log"
        "set security.audit-log";
    Metrics "open-metrics"
        "metrics, which name topics, have no password: they are open, or closed to Prometheus too"
        "set telemetry.metrics-password-file";
    Collector "plaintext-collector" "telemetry goes to the collector without TLS"
        "use https in telemetry.otlp-endpoint, unless the collector is on the same machine";
    Bucket "plaintext-bucket" "records and backups travel to the bucket without TLS"
        "use https in bucket.endpoint, or in AWS_ENDPOINT_URL_S3 or AWS_ENDPOINT_URL";
    Mirror "plaintext-mirror" "mirrors read their sources without TLS"
        "give each mirror credentials whose protocol is SASL_SSL or SSL";
}

const FIRST_WARNING: Kind = Kind::Expiry;

#[derive(Default)]
struct SecurityFindings(BTreeMap<Kind, SecurityFinding>);

/// Returns what is open, and the warnings.
pub fn collect_findings(
    image: &ClusterImage,
    members: &[v1::MemberSecurity],
    now_seconds: i64,
) -> [Vec<SecurityFinding>; 2] {
    let mut found = SecurityFindings::default();
    for v1::MemberSecurity { role, id, report } in members {
        let member = format!("{role} {id}");
        found.add_if(report.is_none(), Kind::NoReport, &member);
        let Some(report) = report else { continue };
        found.add_process_findings(&member, report, now_seconds);
        let open_port = if role == "controller" {
            Kind::RestLogin
        } else {
            Kind::Metrics
        };
        found.add_if(!report.http_login, open_port, &member);
        if role == "gateway" {
            found.add_gateway_findings(&member, report, security_revision(image));
        }
    }
    found.add_user_findings(&ClusterUser::all(&image.resource_configs), image);
    found.add_acl_findings(&image.resource_configs);
    found.add_quota_findings(&image.resource_configs);
    let warnings = found.0.split_off(&FIRST_WARNING);
    [found.0, warnings].map(|findings| findings.into_values().collect())
}

impl SecurityFindings {
    fn add_process_findings(
        &mut self,
        member: &str,
        report: &v1::SecurityReport,
        now_seconds: i64,
    ) {
        self.add_if(report.service_tls != "require", Kind::ServiceTls, &member);
        self.add_if(report.http_tls != "required", Kind::HttpTls, &member);
        self.add_if(report.reset_admin, Kind::ResetAdmin, &member);
        self.add_if(report.audit_log == Some(false), Kind::AuditLog, &member);
        self.add_if(
            report.sends_telemetry_in_plaintext,
            Kind::Collector,
            &member,
        );
        self.add_if(report.has_plaintext_bucket, Kind::Bucket, &member);
        for user in &report.short_passwords {
            self.add_if(true, Kind::ShortPassword, &format!("{user} at {member}"));
        }
        for mirror in &report.plaintext_mirrors {
            self.add_if(true, Kind::Mirror, &format!("mirror {mirror} of {member}"));
        }
        for certificate in &report.certificates {
            let days = certificate
                .expires_unix_seconds
                .saturating_sub(now_seconds)
                .div_euclid(DAY_SECONDS);
            let state = match days {
                ..0 => "has expired".to_owned(),
                0 => "expires within a day".to_owned(),
                _ => format!("expires within {} days", days + 1),
            };
            self.add_if(
                days < EXPIRY_DAYS,
                Kind::Expiry,
                &format!("{} of {member} {state}", certificate.setting),
            );
        }
    }

    fn add_gateway_findings(
        &mut self,
        member: &str,
        report: &v1::SecurityReport,
        security_revision: u64,
    ) {
        self.add_if(report.has_open_rest, Kind::GatewayRest, &member);
        self.add_if(report.acls != "enforce", Kind::Acls, &member);
        self.add_if(
            report.allow_everyone_if_no_acl_found,
            Kind::AllowEveryone,
            &member,
        );
        self.add_if(report.revision < security_revision, Kind::Lag, &member);
        for listener in &report.listeners {
            let subject = format!("listener {} of {member}", listener.name);
            self.add_if(!listener.authenticates, Kind::AnonymousListener, &subject);
            self.add_if(!listener.encrypts, Kind::PlaintextListener, &subject);
        }
    }

    fn add_user_findings(&mut self, users: &[ClusterUser], image: &ClusterImage) {
        let can_administer = |user: &ClusterUser| {
            user.role == Some(UserRole::Administer) && !user.credentials.is_empty()
        };
        self.add_if(
            !users.iter().any(can_administer),
            Kind::NoAdministrator,
            &"the cluster",
        );
        let resources = &image.resource_configs;
        for ClusterUser {
            name,
            role,
            credentials,
        } in users
        {
            self.add_if(
                CredentialTrust::of_user(resources, name).is_anonymous(),
                Kind::UnconfirmedUser,
                name,
            );
            self.add_if(
                credentials.len() > 1 && !credentials_share_password(resources, name),
                Kind::TwoPasswords,
                name,
            );
            let undecided = if credentials.is_empty() {
                Kind::RoleByName
            } else {
                Kind::UndecidedLogins
            };
            self.add_if(
                role.is_some() && allowed_login_methods(resources, name).is_none(),
                undecided,
                name,
            );
        }
        for (group, _) in UserRole::of_all_groups(resources) {
            let is_anonymous = CredentialTrust::of_group(resources, group).is_anonymous();
            self.add_if(
                is_anonymous,
                Kind::UnconfirmedUser,
                &format!("the role of group {group}"),
            );
        }
    }

    /// Call it after the listeners were checked.
    fn add_acl_findings(&mut self, resources: &ResourceConfigs) {
        let anonymous = Principal::anonymous();
        let for_all = if self.0.contains_key(&Kind::AnonymousListener) {
            Kind::AnonymousAcl
        } else {
            Kind::BroadAcl
        };
        for acl in Acl::all(resources) {
            self.add_if(
                allows_cluster_or_all_resources(&acl) && acl.principal == anonymous.as_str(),
                Kind::AnonymousAcl,
                &acl,
            );
            self.add_if(
                allows_cluster_or_all_resources(&acl) && acl.principal == ANY_USER,
                for_all,
                &acl,
            );
            match acl.check_can_match(resources) {
                Ok(()) => {}
                Err(UnmatchedRule::Host(_)) => self.add_if(true, Kind::UnmatchedHost, &acl),
                Err(why) => self.add_if(true, Kind::UnmatchedAcl, &format!("{acl}: {why}")),
            }
        }
    }

    fn add_quota_findings(&mut self, resources: &ResourceConfigs) {
        for quota in EntityQuotas::all(resources) {
            if let Err(why) = quota.entity.check_can_match(resources) {
                self.add_if(true, Kind::UnmatchedQuota, &why);
            }
        }
    }

    fn add_if(&mut self, is_found: bool, kind: Kind, subject: &impl ToString) {
        if !is_found {
            return;
        }
        let finding = self.0.entry(kind).or_insert_with(|| {
            let [kind, detail, advice] = kind.texts().map(str::to_owned);
            SecurityFinding {
                kind,
                detail,
                subjects: Vec::new(),
                subject_count: 0,
                advice,
            }
        });
        finding.subject_count += 1;
        if finding.subjects.len() < SUBJECTS_MAX {
            finding.subjects.push(subject.to_string());
        }
    }
}

/// Whether it allows something on the cluster, or on all resources of a type.
fn allows_cluster_or_all_resources(acl: &Acl) -> bool {
    let is_wildcard = acl.pattern_type == PatternType::Literal && acl.resource_name == WILDCARD;
    acl.permission == Permission::Allow
        && acl.operation != Operation::IdempotentWrite
        && (is_wildcard || acl.resource_type == ResourceType::Cluster)
}

#[cfg(test)]
#[path = "findings_test.rs"]
mod tests;
