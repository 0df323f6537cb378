//! The REST ports of the local cluster's gateways, which serve the console.
//!
//! Invariant: they prevent no start that worked without them. A port that is taken is replaced unless a flag names it,
//! and they are not saved in `cluster.toml`, where the previous release would refuse them.

use std::path::Path;

use anyhow::Context as _;

use super::layout::{DEFAULT_KAFKA_PORT, DEFAULT_REST_PORT, LocalClusterLayout};
use super::ports::PortReservations;

/// Not 8081, which belongs to a schema registry or a second local cluster.
const DEFAULT_PORT: u16 = 8090;

/// Reserves one port for each gateway, after the ports of `layout`. `requested` is the port for the first gateway.
pub fn reserve(
    layout: &LocalClusterLayout,
    requested: Option<u16>,
    data_dir: &Path,
    ports: &mut PortReservations,
) -> anyhow::Result<Vec<u16>> {
    const NAME: &str = "console-ports";
    let file = data_dir.join(NAME);
    let saved = std::fs::read_to_string(&file).unwrap_or_default();
    let mut planned: Vec<u16> = saved
        .split_whitespace()
        .filter_map(|port| port.parse().ok())
        .collect();
    let is_main_cluster =
        layout.kafka_port == DEFAULT_KAFKA_PORT || layout.rest_port == DEFAULT_REST_PORT;
    if planned.is_empty() && is_main_cluster {
        planned.push(DEFAULT_PORT);
    }
    planned.resize(layout.gateways.len(), 0);
    for (index, port) in planned.iter_mut().enumerate() {
        match requested.filter(|_| index == 0) {
            Some(named @ 1..) => {
                ports.reserve_exclusively(named).with_context(|| {
                    format!("127.0.0.1:{named} cannot be used; choose another --console-port (0 picks a free port)")
                })?;
                *port = named;
            }
            Some(0) if *port == DEFAULT_PORT => *port = ports.reserve_free_port()?,
            _ if *port != 0 && ports.reserve_exclusively(*port).is_ok() => {}
            _ => *port = ports.reserve_free_port()?,
        }
    }
    let text: String = planned.iter().map(|port| port.to_string() + "\n").collect();
    if text != saved {
        chronik_client::replace_file(data_dir, NAME, text.as_bytes())
            .with_context(|| format!("cannot write {}", file.display()))?;
    }
    Ok(planned)
}

#[cfg(test)]
mod tests {
    use super::super::layout::RequestedLayout;
    use super::*;

    #[test]
    fn ports_are_kept_and_a_taken_one_is_replaced_unless_a_flag_names_it() {
        let (folder, mut reserved) = (
            tempfile::tempdir().unwrap(),
            PortReservations::in_separate_range(),
        );
        let requested = RequestedLayout {
            gateways: Some(2),
            kafka_port: Some(0),
            rest_port: Some(0),
            ..RequestedLayout::default()
        };
        let layout = LocalClusterLayout::plan(None, requested, &mut reserved).unwrap();
        let first = reserve(&layout, None, folder.path(), &mut reserved).unwrap();
        let again = |requested| {
            reserve(
                &layout,
                requested,
                folder.path(),
                &mut PortReservations::in_separate_range(),
            )
        };
        assert_eq!(again(None).unwrap(), first);

        let _other = std::net::TcpListener::bind(("127.0.0.1", first[0])).unwrap();
        let second = again(None).unwrap();
        assert!(second[0] != first[0] && second[1] == first[1], "{second:?}");
        assert!(
            again(Some(first[0]))
                .unwrap_err()
                .to_string()
                .contains("--console-port")
        );
        assert!(
            reserve(
                &layout,
                Some(layout.gateways[0].kafka[0]),
                folder.path(),
                &mut reserved
            )
            .is_err()
        );
    }
}
