//! Look-ups at a name server on loopback, and connections while its responses are stale, late or missing.

use std::future::pending;
use std::net::{Ipv4Addr, Ipv6Addr};

use chronik_proto::v1;
use chronik_types::id::ControllerId;
use hickory_resolver::proto::op::Message;
use hickory_resolver::proto::rr::rdata::SRV;
use hickory_resolver::proto::rr::{RData, Record};
use tokio::net::{TcpListener, UdpSocket};
use tokio::time::timeout;
use tonic::Code;
use tonic::service::Routes;

use super::*;
use crate::rpc::{self, ClusterIdentity, OwnCluster};

const DEADLINE: Duration = Duration::from_secs(30);
const ADDRESS: &str = "one.test:7001";

/// The server holds its responses back while there is no zone.
type Zone = watch::Sender<Option<Vec<(&'static str, RData)>>>;

fn ip(last: u8) -> IpAddr {
    Ipv4Addr::new(127, 0, 0, last).into()
}

fn at(lasts: &[u8]) -> Option<Vec<(&'static str, RData)>> {
    Some(
        lasts
            .iter()
            .map(|last| ("one.test.", ip(*last).into()))
            .collect(),
    )
}

async fn name_server(zone: &Zone) -> SocketAddr {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let (address, zone) = (socket.local_addr().unwrap(), zone.clone());
    tokio::spawn(async move {
        let mut bytes = [0; 2048];
        while let Ok((size, client)) = socket.recv_from(&mut bytes).await {
            let mut response = Message::from_vec(&bytes[..size]).unwrap().into_response();
            let query = response.queries[0].clone();
            let records = zone
                .subscribe()
                .wait_for(|zone| zone.is_some())
                .await
                .unwrap()
                .clone();
            for (name, data) in records.unwrap() {
                if query.name.to_ascii() == name && query.query_type == data.record_type() {
                    response.add_answer(Record::from_rdata(query.name.clone(), 30, data));
                }
            }
            socket
                .send_to(&response.to_vec().unwrap(), client)
                .await
                .unwrap();
        }
    });
    address
}

/// Only 127.0.0.9 responds. Attempts at other addresses hang.
async fn connect(names: &NameResolver) -> IpAddr {
    let attempt = async |resolved: ResolvedAddress| {
        assert_eq!(resolved.host, "one.test");
        if resolved.socket.ip() == ip(9) {
            Ok(())
        } else {
            pending().await
        }
    };
    timeout(DEADLINE, names.connect_to_first(ADDRESS, true, attempt))
        .await
        .unwrap()
        .unwrap()
        .0
        .ip()
}

#[tokio::test]
async fn srv_records_lead_to_both_kinds_of_address_past_a_silent_name_server() {
    let srv = |priority, port, host: &str| {
        (
            "_rpc._tcp.test.",
            RData::SRV(SRV::new(priority, 0, port, host.parse().unwrap())),
        )
    };
    let zone = Zone::new(Some(vec![
        srv(2, 7002, "two.test."),
        srv(1, 7001, "one.test."),
        srv(1, 7003, "gone.test."),
        ("one.test.", ip(1).into()),
        ("two.test.", Ipv6Addr::LOCALHOST.into()),
    ]));
    let names = NameResolver::new(&[
        name_server(&Zone::new(None)).await,
        name_server(&zone).await,
    ]);
    let addresses = names.resolve("srv:_rpc._tcp.test").await.unwrap();
    let addresses = Vec::from_iter(
        addresses
            .iter()
            .map(|resolved| format!("{} {}", resolved.host, resolved.socket)),
    );
    assert_eq!(
        addresses,
        ["one.test 127.0.0.1:7001", "two.test [::1]:7002"]
    );
    assert_eq!(
        names.resolve("gone.test:1").await.unwrap_err().to_string(),
        "the name server has no such record"
    );
    let (mut registry, mut text) = (Registry::default(), String::new());
    names.register_metrics(&mut registry);
    prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
    assert!(
        text.contains("chronik_name_lookup_failures_total 1"),
        "{text}"
    );
}

#[tokio::test]
async fn a_late_answer_is_kept_while_the_name_or_its_server_is_gone() {
    let zone = Zone::new(None);
    let names = NameResolver::new(&[name_server(&zone).await]);
    assert!(names.resolve(ADDRESS).now_or_never().is_none());
    let (abandoned, _) = names
        .with_entry(ADDRESS, |entry| entry.lookup.clone())
        .unwrap();
    zone.send_replace(at(&[2, 9]));
    abandoned.await.unwrap();
    for records in [at(&[]), None] {
        zone.send_replace(records);
        assert_eq!(connect(&names).await, ip(9));
    }
}

#[tokio::test]
async fn an_announcement_overtakes_a_stale_address_and_a_dead_name_server() {
    for records in [at(&[2]), None] {
        let names = NameResolver::new(&[name_server(&Zone::new(records)).await]);
        let mut connecting = Box::pin(connect(&names));
        assert!(
            timeout(Duration::from_millis(50), &mut connecting)
                .await
                .is_err()
        );
        names.record_announced_ip(ADDRESS, Some(ip(9)));
        assert_eq!(connecting.await, ip(9));
    }
}

#[tokio::test]
async fn either_dns_or_the_announcement_is_enough() {
    for (records, announced) in [(at(&[]), 9), (at(&[9]), 2)] {
        let names = NameResolver::new(&[name_server(&Zone::new(records)).await]);
        names.record_announced_ip(ADDRESS, Some(ip(announced)));
        names.wait_until_resolved(ADDRESS).await.unwrap();
        assert_eq!(connect(&names).await, ip(9));
    }
}

#[tokio::test]
async fn a_server_refuses_calls_for_another_member_and_learns_only_from_its_own_cluster() {
    let servers = [name_server(&Zone::new(at(&[1]))).await];
    let member = |cluster_id, id, announced| {
        OwnCluster::new(ClusterIdentity::new(cluster_id, Some("1")))
            .with_name_resolver(NameResolver::new(&servers))
            .with_member(
                MemberId::Controller(ControllerId(id)),
                "caller.test:1",
                announced,
            )
    };
    let (server, listener) = (
        member("ours", 1, None),
        TcpListener::bind("127.0.0.1:0").await.unwrap(),
    );
    let address = format!("one.test:{}", listener.local_addr().unwrap().port());
    let router = rpc::server(&server).add_routes(Routes::default());
    tokio::spawn(router.serve_with_incoming(rpc::incoming(listener, &server)));
    for (cluster_id, meant, code, learned) in [
        ("theirs", 1, Code::Unavailable, None),
        ("ours", 1, Code::Unimplemented, Some(ip(9))),
        ("ours", 3, Code::Unavailable, Some(ip(9))),
    ] {
        let channel = rpc::controller_channel(
            &address,
            ControllerId(meant),
            &member(cluster_id, 2, Some(ip(9))),
        );
        let response = rpc::settings(channel.unwrap())
            .describe_settings(v1::DescribeSettingsRequest {})
            .await;
        assert_eq!(response.unwrap_err().code(), code, "{cluster_id} {meant}");
        assert_eq!(
            server.name_resolver().announced_ip("caller.test:1"),
            learned
        );
    }
}

#[test]
fn seeds_are_hosts_with_ports_or_srv_names_without() {
    for good in ["c:7001", "srv:7001", "srv:_rpc._tcp.c", "srv:_rpc._tcp.c."] {
        assert_eq!(check_seed("discovery", good), Ok(()));
    }
    for bad in [
        "c",
        "srv:",
        "srv:.",
        "srv:a..b",
        "srv:_rpc._tcp.c:7001",
        "srv://c",
        "srv:ä",
    ] {
        assert!(
            check_seed("discovery", bad)
                .unwrap_err()
                .to_string()
                .starts_with("discovery: "),
            "{bad}"
        );
    }
}
