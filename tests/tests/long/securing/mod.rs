//! The runbooks of docs/security.md under load, with no client error: from open to secured, and a change of CA.

mod load;

use std::fs;
use std::time::Duration;

use chronik_tests::certificates::{Authority, CertificateAndKey};
use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::operator::Operator;
use chronik_tests::wait::{holds, wait_quietly_for};
use load::Load;

const DEADLINE: Duration = Duration::from_secs(180);
const ALL: [&str; 3] = ["controller", "broker", "gateway"];
const ANONYMOUS: &str = "--user ANONYMOUS --producer --consumer --topic * --group *";
const BILLING: &str = "--user billing --producer --consumer --topic orders --group orders --prefix";
const RELOADED: &str = "reloaded the TLS files";

fn start(name: &str, secure: bool) -> Cluster {
    Cluster::start_with(
        name,
        Options {
            gateways: 2,
            secure,
            ..Options::default()
        },
    )
}

fn names(cluster: &Cluster, roles: &[&str]) -> Vec<String> {
    let all = || cluster.services().map(|service| service.name.clone());
    roles
        .iter()
        .flat_map(|role| all().filter(move |name| name.starts_with(role)))
        .collect()
}

fn edit(cluster: &Cluster, roles: &[&str], from: &str, to: &str) {
    for name in names(cluster, roles) {
        cluster.edit_config(&name, |text| text.replace(from, to));
    }
}

/// Restarts one service after the other, each when the cluster is healthy.
fn roll(cluster: &mut Cluster, roles: &[&str], load: &Load) {
    for name in names(cluster, roles) {
        cluster.restart(&name);
        wait_until_healthy(cluster, load);
    }
}

fn wait_until_healthy(cluster: &Cluster, load: &Load) {
    load.wait_for_progress();
    wait_quietly_for("a healthy cluster", DEADLINE, || {
        let health = Operator::of(cluster).run("cluster health");
        holds(health.success, format!("{health:?}"))
    });
}

fn issue(authority: &Authority, service: &str) -> CertificateAndKey {
    authority.service(service.split('-').next().unwrap_or_default(), service)
}

/// Writes a password file, and returns the setting that names it.
fn password_setting(cluster: &Cluster, name: &str) -> String {
    let file = cluster.data_dir().join(format!("{name}.password"));
    fs::write(&file, format!("password of {name}\n")).expect("the folder is writable");
    format!("{name}-password-file = '{}'", file.display())
}

fn secure_services(cluster: &mut Cluster, load: &Load) {
    let authority = Authority::create(cluster.authority().folder);
    for name in names(cluster, &ALL) {
        let (pair, ca) = (issue(&authority, &name).toml(), authority.ca_file());
        let tables = format!(
            "[service-tls]\n{pair}ca-file = '{}'\nmode = 'accept'\n[http-tls]\n{pair}allow-plaintext = true\n",
            ca.display()
        );
        cluster.edit_config(&name, |text| text + &tables);
    }
    roll(cluster, &ALL, load);
    edit(cluster, &ALL, "'accept'", "'dial'");
    let admin = format!(
        "[security]\n{}\n[telemetry]",
        password_setting(cluster, "admin")
    );
    edit(cluster, &["controller"], "[telemetry]", &admin);
    roll(cluster, &ALL, load);

    let metrics = format!("[telemetry]\n{}", password_setting(cluster, "metrics"));
    cluster.log_in(cluster.admin());
    edit(cluster, &ALL, "mode = 'dial'", "");
    edit(cluster, &ALL, "allow-plaintext = true", "");
    edit(cluster, &ALL, "[telemetry]", &metrics);
    edit(
        cluster,
        &["controller"],
        "[security]",
        "[security]\nrest-login = true",
    );
    roll(cluster, &ALL, load);
}

#[test]
fn an_open_cluster_is_secured_under_load() {
    let mut cluster = start("securing", false);
    let open = Load::start(&cluster, "open", &cluster.bootstrap(), None);
    let before = Operator::of(&cluster).chronik("cluster security");
    assert_eq!(before["secured"], false, "{before}");
    secure_services(&mut cluster, &open);

    let pair = cluster.authority().listener("clients", "127.0.0.1").toml();
    let settings = format!("protocol = 'SASL_SSL'\n{pair}[security]\nacls = 'log'");
    let gateways = ["gateway-1", "gateway-2"];
    let bootstrap = gateways
        .map(|name| cluster.add_listener(name, "clients", &settings))
        .join(",");
    roll(&mut cluster, &["gateway"], &open);

    let billing = cluster.create_user("billing", None);
    cluster.add_acl(BILLING);
    cluster.add_acl(ANONYMOUS);
    let secured = Load::start(&cluster, "orders", &bootstrap, Some(&billing));
    edit(&cluster, &["gateway"], "'log'", "'enforce'");
    roll(&mut cluster, &["gateway"], &open);

    open.finish(&cluster);
    for name in gateways {
        for address in &cluster.service(name).kafka {
            edit(&cluster, &[name], &format!(", \"{address}\""), "");
        }
    }
    roll(&mut cluster, &["gateway"], &secured);
    Operator::of(&cluster).chronik(&format!("acl remove {ANONYMOUS} --yes"));
    cluster.wait_until_spread();
    secured.finish(&cluster);
    let after = Operator::of(&cluster).chronik("cluster security");
    assert_eq!(after["secured"], true, "{after}");
    cluster.assert_no_panic();
}

/// Changes files, and waits until each service has reloaded as many ports as `ports` says for its name.
fn reload(cluster: &Cluster, ports: fn(&str) -> usize, change: impl FnOnce()) {
    let count = |name: &String| cluster.log(name).matches(RELOADED).count();
    let names = names(cluster, &ALL);
    let before: Vec<usize> = names.iter().map(count).collect();
    change();
    for (name, before) in names.iter().zip(before) {
        wait_quietly_for("a reload", DEADLINE, || {
            holds(count(name) >= before + ports(name), name)
        });
    }
}

#[test]
fn the_ca_is_changed_under_load() {
    let mut cluster = start("new-ca", true);
    let mut billing = cluster.create_user("billing", None);
    cluster.add_acl(BILLING);
    let new = Authority::create(cluster.file("new"));
    let [old_ca, new_ca] =
        [cluster.ca_file(), new.ca_file()].map(|file| fs::read_to_string(file).unwrap());
    let both = format!("{old_ca}{new_ca}");
    billing.ca_file = cluster.file("both.crt");
    fs::write(&billing.ca_file, &both).unwrap();
    let load = Load::start(&cluster, "orders", &cluster.bootstrap(), Some(&billing));

    let trust = |cas: &str| {
        reload(
            &cluster,
            |_| 1,
            || fs::write(cluster.ca_file(), cas).unwrap(),
        )
    };
    trust(&both);
    wait_until_healthy(&cluster, &load);

    let mut pairs = vec![new.listener("clients", "127.0.0.1")];
    pairs.extend(names(&cluster, &ALL).iter().map(|name| issue(&new, name)));
    let ports = |name: &str| if name.starts_with("gateway") { 3 } else { 2 };
    reload(&cluster, ports, || {
        for file in pairs
            .iter()
            .flat_map(|pair| [&pair.key_file, &pair.cert_file])
        {
            fs::copy(
                file,
                cluster.ca_file().with_file_name(file.file_name().unwrap()),
            )
            .unwrap();
        }
    });
    wait_until_healthy(&cluster, &load);

    trust(&new_ca);
    wait_until_healthy(&cluster, &load);

    // No service has restarted, and only the new CA works.
    billing.ca_file = new.ca_file();
    Load::start(&cluster, "orders-new", &cluster.bootstrap(), Some(&billing)).finish(&cluster);
    let mut outdated = cluster.admin();
    outdated.ca_file = cluster.file("old.crt");
    fs::write(&outdated.ca_file, old_ca).unwrap();
    Operator::of(&cluster)
        .as_user(&outdated)
        .assert_fails("topic list", "unknown CA");

    roll(&mut cluster, &["gateway"], &load);
    load.finish(&cluster);
    cluster.assert_no_panic();
}
