//! A Keycloak on loopback, with its database in memory.
//!
//! Invariant: its realm differs from a new one only by what the manual's recipe says, and by two people.

use std::process::Command;
use std::time::Duration;

use chronik_tests::cluster::Cluster;
use chronik_tests::ports::Ports;
use chronik_tests::process::InteractiveProcess;
use chronik_tests::rest::Rest;
use chronik_tests::tools::{cached, run_ok, words};
use serde_json::{Value, json};

pub const CLIENT_SECRET: &str = "secret-of-the-clients";
const ADMIN_PASSWORD: &str = "password-of-admin";
const START_DEADLINE: Duration = Duration::from_secs(600);
const DEADLINE: Duration = Duration::from_secs(120);

/// It ends when this is dropped.
pub struct Keycloak {
    /// Its host is `localhost`, so that for a browser it is another site than the console.
    pub url: String,
    _process: InteractiveProcess,
    _ports: Ports,
}

impl Keycloak {
    pub fn start(cluster: &Cluster) -> Self {
        let (home, mut ports) = (cached("keycloak"), Ports::default());
        let port = ports.pick_block(1);
        let url = format!("http://localhost:{port}");
        // `bin/kc.sh` starts the JVM as a child, which would outlive a killed test.
        let mut java = Command::new("java");
        java.args(["-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"])
            .arg("-Djava.util.logging.manager=org.jboss.logmanager.LogManager")
            .arg(format!("-Dkc.home.dir={}", home.display()))
            .arg("-jar")
            .arg(home.join("lib/quarkus-run.jar"))
            .args(words(&format!(
                "start --optimized --cache=local --http-enabled=true --http-host=127.0.0.1 --http-port={port} \
                 --hostname={url} --bootstrap-admin-username=admin --bootstrap-admin-password={ADMIN_PASSWORD}"
            )))
            // Keycloak looks for the machine's own users on the system's D-Bus.
            .env("DBUS_SYSTEM_BUS_ADDRESS", format!("unix:path={}", cluster.file("no-bus").display()));
        let process =
            InteractiveProcess::spawn("Keycloak", &mut java, &cluster.file("keycloak.txt"));
        // It may listen before it has its first realm.
        let mut missing = vec!["Listening on", "Bootstrap completed"];
        process.wait_for_line("the end of its start", START_DEADLINE, |line| {
            missing.retain(|part| !line.contains(part));
            missing.is_empty().then_some(())
        });
        Self {
            url,
            _process: process,
            _ports: ports,
        }
    }

    /// Creates the realm `shop`. Of its people `ana` and `ben`, only `ana` has the realm role `platform`.
    pub fn follow_recipe(&self, console_url: &str) {
        let audience = json!([{
            "name": "chronik", "protocol": "openid-connect", "protocolMapper": "oidc-audience-mapper",
            "config": {"included.custom.audience": "chronik", "access.token.claim": "true"},
        }]);
        let realm = json!({
            "realm": "shop",
            "enabled": true,
            "roles": {"realm": [{"name": "platform"}]},
            "users": [person("ana", &["default-roles-shop", "platform"]), person("ben", &["default-roles-shop"])],
        });
        self.administer("POST ", Some(realm));
        for mut client in [
            json!({"clientId": "chronik-console", "redirectUris": [console_url]}),
            json!({"clientId": "billing", "serviceAccountsEnabled": true, "standardFlowEnabled": false}),
        ] {
            client["secret"] = json!(CLIENT_SECRET);
            client["protocolMappers"] = audience.clone();
            self.administer("POST /shop/clients", Some(client));
        }
        let scopes = self.administer("GET /shop/client-scopes", None);
        let scope = named(&scopes, "roles");
        let mut mapper = named(&scope["protocolMappers"], "realm roles").clone();
        mapper["config"]["id.token.claim"] = json!("true");
        let [scope_id, mapper_id] = [scope, &mapper].map(|one| one["id"].as_str().expect("an id"));
        let line =
            format!("PUT /shop/client-scopes/{scope_id}/protocol-mappers/models/{mapper_id}");
        self.administer(&line, Some(mapper));
    }

    /// The path in `line` is below `/admin/realms`. Each request gets a new token, since one lasts only a minute.
    fn administer(&self, line: &str, body: Option<Value>) -> Value {
        let form = format!(
            "grant_type=password&client_id=admin-cli&username=admin&password={ADMIN_PASSWORD}"
        );
        let mut curl = Command::new("curl");
        curl.args(words("--silent --show-error --fail --noproxy * --data"))
            .arg(form)
            .arg(format!(
                "{}/realms/master/protocol/openid-connect/token",
                self.url
            ));
        let tokens: Value = serde_json::from_str(&run_ok(&mut curl, "", DEADLINE)).expect("JSON");
        let bearer = format!(
            "Bearer {}",
            tokens["access_token"].as_str().expect("a token")
        );
        let line = line.replacen(' ', " /admin/realms", 1);
        let reply = Rest::at_url(&self.url).exchange(&line, &[("authorization", &bearer)], body);
        assert!(reply.status < 300, "{line}: {reply:?}");
        serde_json::from_str(&reply.text).unwrap_or_default()
    }
}

/// Keycloak would ask for a missing name or address at the first login.
fn person(name: &str, roles: &[&str]) -> Value {
    json!({
        "username": name, "firstName": name, "lastName": "Test", "email": format!("{name}@example.org"),
        "enabled": true, "realmRoles": roles,
        "credentials": [{"type": "password", "value": format!("password-of-{name}")}],
    })
}

fn named<'a>(list: &'a Value, name: &str) -> &'a Value {
    let mut entries = list.as_array().expect("a list").iter();
    entries.find(|one| one["name"] == name).expect(name)
}
