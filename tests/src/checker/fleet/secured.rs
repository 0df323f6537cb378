//! Security for a fleet: TLS on every port, logins, and ACLs that allow the workloads no more than they need.

use std::path::{Path, PathBuf};

use super::{Fleet, READY_DEADLINE};
use crate::certificates::Authority;
use crate::login::Login;
use crate::wait::wait_for;

/// The user of the workloads. The names of their topics, groups and transactions begin with it.
const USER: &str = "checker";
const RIGHTS: [(&str, &[&str]); 3] = [
    ("topic", &["read", "write", "create"]),
    ("group", &["read", "alter-configs"]),
    ("transactional-id", &["write"]),
];

/// With these credentials, a mirror logs in at a second cluster.
pub const MIRROR_CREDENTIALS: &str = "peer";

/// A second cluster shares these, so that the services of the two differ only in their cluster id.
#[derive(Clone)]
pub(super) struct Secrets {
    authority: Authority,
    pub(super) admin: Login,
    password_file: PathBuf,
}

impl Secrets {
    pub(super) fn create(folder: &Path) -> Self {
        let authority = Authority::create(folder.join("certs"));
        let admin = Login::new("admin", &authority.ca_file());
        let password_file = folder.join("admin.password");
        std::fs::write(&password_file, &admin.password).expect("the folder is writable");
        Self {
            authority,
            admin,
            password_file,
        }
    }

    /// Issues a certificate for the service with this HTTP address, and returns the tables of its configuration.
    pub(super) fn tables(&self, role: &str, http: &str) -> String {
        let name = format!("{role}-{}", http.replace(':', "-"));
        let pair = self.authority.service(role, &name).toml();
        let own = match role {
            "controller" => format!(
                "[security]\nrest-login = true\nadmin-password-file = '{}'\n",
                self.password_file.display()
            ),
            "gateway" => format!("[listener.clients]\nprotocol = 'SASL_SSL'\n{pair}"),
            _ => String::new(),
        };
        let ca_file = self.admin.ca_file.display();
        let mirror = match role {
            "gateway" => String::new(),
            _ => format!(
                "[mirror-credentials.{MIRROR_CREDENTIALS}]\nprotocol = 'SASL_SSL'\nca-file = '{ca_file}'\n\
                 sources = ['127.0.0.1']\nusername = 'admin'\npassword-file = '{}'\n",
                self.password_file.display()
            ),
        };
        format!("[service-tls]\n{pair}ca-file = '{ca_file}'\n[http-tls]\n{pair}{own}{mirror}")
    }
}

impl Fleet {
    /// The user of Kafka clients. `None` in an open cluster.
    pub fn client_login(&self) -> Option<Login> {
        Some(Login::new(USER, &self.login()?.ca_file))
    }

    /// Creates the clients' user and its ACLs, if the cluster is secured.
    pub(super) fn admit_clients(&self) {
        let Some(login) = self.client_login() else {
            return;
        };
        for rest in self.rest().each(READY_DEADLINE) {
            wait_for("the administrator", READY_DEADLINE, || {
                rest.get("/v1/cluster")
            });
        }
        let operator = self.operator();
        operator.create_user(&login, None);
        for (resource, operations) in RIGHTS {
            let operations = operations.join(" --operation ");
            operator.chronik(&format!(
                "acl add --user {USER} --operation {operations} --{resource} {USER} --prefix"
            ));
        }
        operator.chronik(&format!(
            "acl add --user {USER} --operation read --operation write --topic history- --prefix"
        ));
        self.wait_until_spread_within(READY_DEADLINE);
    }
}
