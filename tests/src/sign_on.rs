//! Sets a secured cluster up for single sign-on and tokens, and runs the provider of `tests/clients/oidc-provider`.

use std::process::Command;
use std::time::Duration;

use serde_json::json;

use crate::certificates::CertificateAndKey;
use crate::cluster::Cluster;
use crate::ports::Ports;
use crate::process::InteractiveProcess;
use crate::tools::{cached, client_source};

const DEADLINE: Duration = Duration::from_secs(120);
const CLIENT_SECRET: &str = "secret-of-the-clients";

/// oidc-provider, an OpenID provider that others wrote. It ends when this is dropped.
pub struct OidcProvider {
    pub issuer: String,
    _process: InteractiveProcess,
    _ports: Ports,
}

impl OidcProvider {
    /// Starts it, and restarts the controllers and gateways so that they use it.
    pub fn start_for(cluster: &mut Cluster) -> Self {
        let console_urls = Vec::from_iter(rest_urls(cluster).iter().map(|url| format!("{url}/")));
        let mut ports = Ports::default();
        let mut command = Self::script("provider.mjs");
        command
            .arg(ports.pick_block(1).to_string())
            .args(&console_urls);
        let process =
            InteractiveProcess::spawn("oidc-provider", &mut command, &cluster.file("provider.txt"));
        let issuer = process.wait_for_line("the issuer", DEADLINE, |line| {
            line.starts_with("http://").then(|| line.to_owned())
        });
        let secret = cluster.file("client-secret");
        std::fs::write(&secret, CLIENT_SECRET).expect("the folder is writable");
        let shared = format!(
            "[oauth]\nissuer = '{issuer}'\njwks-url = '{issuer}/jwks'\naudience = 'chronik'\ngroups-claim = 'groups'\n\
             [sso]\nclient-id = 'console'\n"
        );
        let (secret, urls) = (json!(secret), json!(console_urls));
        let flow = format!("{shared}client-secret-file = {secret}\nconsole-urls = {urls}\n");
        configure(cluster, &flow, &shared);
        Self {
            issuer,
            _process: process,
            _ports: ports,
        }
    }

    /// A program of the provider's folder.
    pub fn script(name: &str) -> Command {
        let mut command = Command::new("node");
        command
            .env("CHRONIK_OIDC_PROVIDER_DIR", cached("oidc-provider"))
            .env("CHRONIK_TEST_CLIENT_SECRET", CLIENT_SECRET)
            .arg(client_source("oidc-provider").join(name));
        command
    }
}

/// The REST ports of the gateways, and then those of the controllers, without a final slash.
pub fn rest_urls(cluster: &Cluster) -> Vec<String> {
    let gateways = cluster.services().filter_map(|one| one.console.clone());
    let controllers = cluster.rest_addresses().iter();
    Vec::from_iter(gateways.chain(controllers.map(|address| format!("https://{address}"))))
}

/// Adds a listener for OAUTHBEARER to the first gateway's file, and returns its address.
pub fn add_token_listener(cluster: &mut Cluster) -> String {
    let folder = cluster.authority().folder;
    let pair = CertificateAndKey {
        cert_file: folder.join("clients.crt"),
        key_file: folder.join("clients.key"),
    };
    let settings = pair.toml() + "protocol = 'SASL_SSL'\nsasl-mechanisms = ['OAUTHBEARER']";
    cluster.add_listener("gateway-1", "tokens", &settings)
}

/// Restarts the controllers and the gateways with further tables. The gateways also accept tokens on their REST ports.
pub fn configure(cluster: &mut Cluster, of_controllers: &str, of_gateways: &str) {
    let names = Vec::from_iter(cluster.services().map(|one| one.name.clone()));
    for name in names.iter().filter(|name| name.starts_with("controller")) {
        cluster.restart_with_config(name, |text| format!("{text}\n{of_controllers}"));
    }
    for name in names.iter().filter(|name| name.starts_with("gateway")) {
        cluster.restart_with_config(name, |text| {
            let text = text.replace("[security]\n", "[security]\nrest-tokens = true\n");
            format!("{text}\n{of_gateways}")
        });
    }
}
