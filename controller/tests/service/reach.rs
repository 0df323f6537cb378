//! A controller to which nothing can connect, while its own connections work.

use std::net::Ipv4Addr;
use std::time::Duration;

use chronik_controller_core::controller::ControllerRole;
use chronik_types::id::BrokerId;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::common::{FakeBroker, Group, until};
use crate::disk::until_readiness_says;

/// Puts a proxy in front of each controller. It passes connections on while its switch is true.
async fn behind_proxies() -> (Group, Vec<watch::Sender<bool>>) {
    let (mut group, mut switches) = (Group::unstarted(3).await, Vec::new());
    for address in &mut group.addresses {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let behind = std::mem::replace(
            &mut address.rpc_address,
            listener.local_addr().unwrap().to_string(),
        );
        let (switch, is_open) = watch::channel(true);
        switches.push(switch);
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(pass(client, behind.clone(), is_open.clone()));
            }
        });
    }
    (group, switches)
}

async fn pass(mut client: TcpStream, to: String, mut is_open: watch::Receiver<bool>) {
    let copy = async { copy_bidirectional(&mut client, &mut TcpStream::connect(to).await?).await };
    tokio::select! {
        biased;
        _ = is_open.wait_for(|is_open| !is_open) => {}
        _ = copy => {}
    }
}

#[tokio::test]
async fn an_unreachable_leader_hands_over_and_fences_no_broker() {
    let (mut group, switches) = behind_proxies().await;
    group.session_timeout_ms = 6000;
    group.restart_all().await;
    let leader = group.leader().await;
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    let mut broker = FakeBroker::register(&group, others[0], 1).await;
    until_readiness_says(&group, leader, "200 OK").await;
    switches[leader].send_replace(false);
    let leads = |index: &usize| *group.controller(*index).role().borrow() == ControllerRole::Leader;
    let next = tokio::select! {
        () = broker.live(Duration::from_millis(100)) => unreachable!(),
        next = until("another leader", async || others.into_iter().find(leads)) => next,
    };
    assert!(group.controller(next).image().is_broker_live(BrokerId(1)));
    let metrics = group.http_get(leader, "/metrics").await;
    assert!(
        metrics.contains("chronik_controller_unreachable_leaderships_total 1"),
        "{metrics}"
    );
    assert!(
        group.http_get(leader, "/readyz").await.contains("200 OK"),
        "it is ready once per start"
    );
}

#[tokio::test]
async fn a_restarted_controller_is_ready_once_it_is_reached_and_has_caught_up() {
    let (mut group, switches) = behind_proxies().await;
    group.restart_all().await;
    let leader = group.leader().await;
    let index = group.follower_of(leader);
    until_readiness_says(&group, index, "200 OK").await;
    let (config, behind) = (
        group.config(index),
        group.controller(index).config().rpc_listen,
    );
    group.kill(index).await;
    switches[index].send_replace(false);
    FakeBroker::register(&group, leader, 1).await;
    group.addresses[index].rpc_address = behind.to_string();
    group.restart_with(index, config).await;
    let has_looked = async || {
        Some(group.http_get(index, "/readyz").await).filter(|text| !text.contains("starting"))
    };
    assert!(until("a reason", has_looked).await.contains("not ready"));
    switches[index].send_replace(true);
    until_readiness_says(&group, index, "200 OK").await;
    assert!(group.controller(index).image().is_broker_live(BrokerId(1)));
}

#[tokio::test]
async fn a_controller_announces_its_new_ip_although_the_leader_has_reached_it_first() {
    let (mut group, switches) = behind_proxies().await;
    group.session_timeout_ms = 60_000;
    // A late heartbeat must not start a round of probes.
    group.raft.heartbeat_interval_ms = 250;
    group.raft.election_timeout_min_ms = 2000;
    group.raft.election_timeout_max_ms = 2500;
    group.restart_all().await;
    let leader = group.leader().await;
    let index = group.follower_of(leader);
    let mut config = group.config(index);
    config.rpc_advertised_ip = Some(Ipv4Addr::LOCALHOST.into());
    for one in 0..3 {
        until_readiness_says(&group, one, "200 OK").await;
        group.addresses[one].rpc_address = group.controller(one).config().rpc_listen.to_string();
    }
    // A leader that hears a broker does not greet the others. This broker bypasses the proxy.
    let mut broker = FakeBroker::register(&group, leader, 1).await;
    let restart = async {
        group.kill(index).await;
        switches[leader].send_replace(false);
        group.restart_with(index, config).await;
        until_readiness_says(&group, index, "has not recorded rpc-advertised-ip").await;
        switches[leader].send_replace(true);
        until_readiness_says(&group, index, "200 OK").await;
    };
    tokio::select! {
        () = broker.live(Duration::from_millis(100)) => unreachable!(),
        () = restart => {}
    }
}
