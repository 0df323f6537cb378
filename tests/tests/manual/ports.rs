//! The table of ports in `docs/install.md`, from which operators build a firewall, agrees with the settings.

use std::net::SocketAddr;

use serde_json::Value;

use super::settings::services;
use super::{project_root, read};

/// The port of a default that is an address, or a list that begins with one.
fn port(default: &Value) -> Option<u16> {
    let text = default.get(0).unwrap_or(default).as_str()?;
    text.parse().ok().map(|address: SocketAddr| address.port())
}

#[test]
fn the_table_of_ports_has_every_listener_with_its_default_port() {
    let page = read(&project_root().join("docs/install.md"));
    let (_, section) = page.split_once("# Ports\n").expect("a heading");
    let lines = section.lines().take_while(|line| !line.starts_with('#'));
    let rows: Vec<Vec<&str>> = lines
        .filter_map(|line| line.strip_prefix('|'))
        .map(|line| line.split('|').map(str::trim).collect())
        .collect();
    for (service, entries) in services() {
        for entry in entries {
            let (name, port) = (entry.full_name, port(&entry.default));
            if port.is_none() && !name.ends_with("-listen") {
                continue;
            }
            let setting = format!("`{name}`");
            let row = rows
                .iter()
                .find(|row| row[1..3] == [service, setting.as_str()]);
            let row = row.unwrap_or_else(|| panic!("no row for {name} of the {service}"));
            if let Some(port) = port {
                assert_eq!(row[0], port.to_string(), "{name} of the {service}");
            }
        }
    }
}
