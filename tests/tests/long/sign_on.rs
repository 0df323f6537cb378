//! Single sign-on and access tokens against oidc-provider, an OpenID provider that others wrote. The browser's steps
//! are in `console/test/sign-on.ts`.

use std::process::Command;
use std::time::Duration;

use chronik_tests::bin_dir;
use chronik_tests::certificates::Pair;
use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::console::{node, run_steps};
use chronik_tests::login::Login;
use chronik_tests::ports::Ports;
use chronik_tests::process::Talking;
use chronik_tests::tools::{cached, client_source, franz_go, run, run_ok, words};
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(120);
const CLIENT_SECRET: &str = "secret-of-the-clients";

#[test]
fn people_and_programs_log_in_through_a_real_provider() {
    let options = Options {
        controllers: 3,
        gateways: 2,
        ..Options::secure()
    };
    let mut cluster = Cluster::start_with("sign-on", options);
    cluster.rest().create_topic("orders", 1, 1, json!({}));
    let mut rest_urls = Vec::from_iter(cluster.services().filter_map(|one| one.console.clone()));
    let controllers = cluster.rest_addresses().iter();
    rest_urls.extend(controllers.map(|address| format!("https://{address}")));
    let console_urls = Vec::from_iter(rest_urls.iter().map(|url| format!("{url}/")));

    let mut ports = Ports::default();
    let mut command = provider_script("provider.mjs");
    command
        .arg(ports.pick_block(1).to_string())
        .args(&console_urls);
    let provider = Talking::spawn("oidc-provider", &mut command, &cluster.file("provider.txt"));
    let issuer = provider.wait_for_line("the issuer", DEADLINE, |line| {
        line.starts_with("http://").then(|| line.to_owned())
    });
    let kafka = add_token_listener(&mut cluster);
    configure(&mut cluster, &issuer, &console_urls);

    let mut browser = node("test/run.js");
    browser
        .env("CHRONIK_TEST_ISSUER", &issuer)
        .env("CHRONIK_TEST_REST_URLS", rest_urls.join(" "));
    run_steps("sign-on", browser, &mut cluster);

    // The steps have left the group `platform` with the role read.
    let token = run_ok(provider_script("token.mjs").arg(&issuer), "", DEADLINE);
    for url in &rest_urls {
        assert_a_command_has_the_groups_role(&cluster, url, token.trim());
    }
    cluster.add_acl("--user Group:platform --producer --consumer --topic orders --group *");
    let login = Login::new("pipeline", &cluster.ca_file())
        .with_mechanism("OAUTHBEARER")
        .with_password(token.trim());
    let mut client = franz_go("echo", &kafka, &["-topic", "orders"]);
    let echo = run_ok(client.envs(login.environment()), "one\n", DEADLINE);
    assert_eq!(echo, "one\n");
    cluster.assert_no_panic();
}

fn provider_script(name: &str) -> Command {
    let mut command = Command::new("node");
    command
        .env("CHRONIK_OIDC_PROVIDER_DIR", cached("oidc-provider"))
        .env("CHRONIK_TEST_CLIENT_SECRET", CLIENT_SECRET)
        .arg(client_source("oidc-provider").join(name));
    command
}

fn add_token_listener(cluster: &mut Cluster) -> String {
    let folder = cluster.authority().folder;
    let pair = Pair {
        cert_file: folder.join("clients.crt"),
        key_file: folder.join("clients.key"),
    };
    let settings = pair.toml() + "protocol = 'SASL_SSL'\nsasl-mechanisms = ['OAUTHBEARER']";
    cluster.add_listener("gateway-1", "tokens", &settings)
}

fn configure(cluster: &mut Cluster, issuer: &str, console_urls: &[String]) {
    let secret = cluster.file("client-secret");
    std::fs::write(&secret, CLIENT_SECRET).expect("the folder is writable");
    let shared = format!(
        "[oauth]\nissuer = '{issuer}'\njwks-url = '{issuer}/jwks'\naudience = 'chronik'\ngroups-claim = 'groups'\n\
         [sso]\nclient-id = 'console'\n"
    );
    let (secret, urls) = (json!(secret), json!(console_urls));
    let flow = format!("client-secret-file = {secret}\nconsole-urls = {urls}\n");
    for name in ["controller-1", "controller-2", "controller-3"] {
        cluster.restart_with_config(name, |text| format!("{text}\n{shared}{flow}"));
    }
    for name in ["gateway-1", "gateway-2"] {
        cluster.restart_with_config(name, |text| {
            let text = text.replace("[security]\n", "[security]\nrest-tokens = true\n");
            format!("{text}\n{shared}")
        });
    }
    cluster.rest().wait_until_healthy("orders", DEADLINE);
}

fn assert_a_command_has_the_groups_role(cluster: &Cluster, url: &str, token: &str) {
    let (token_file, profile) = (cluster.file("token"), cluster.file("token.toml"));
    let (ca_path, token_path) = (json!(cluster.ca_file()), json!(token_file));
    let text = format!("rest = ['{url}']\nca-file = {ca_path}\ntoken-file = {token_path}\n");
    std::fs::write(&token_file, token).expect("the folder is writable");
    std::fs::write(&profile, text).expect("the folder is writable");
    let chronik = |line: &str| {
        let mut command = Command::new(bin_dir().join("chronik"));
        command.args(words(line)).arg("--profile");
        run(command.arg(&profile), "", DEADLINE)
    };
    let listed = chronik("topic list --output json").output_of_success(url);
    assert!(listed.contains("orders"), "{listed}");
    let refused = chronik("topic create prices");
    assert!(
        !refused.success && refused.stderr.contains("needs the role operate"),
        "{refused:?}"
    );
}
