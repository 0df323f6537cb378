//! Events of controllers, brokers and gateways.

use chronik_types::cluster_image::{Broker, Drain, ImageChange};

use super::{BROKER, CONTROLLER, Draft, GATEWAY, Subject, counted};
use crate::command::Outcome;
use crate::state::State;

pub fn derive(state: &State, change: &ImageChange, outcome: &Outcome, drafts: &mut Vec<Draft>) {
    let image = &state.image;
    if let Some(Some(id)) = change.controller_leader {
        if image.revision == 0 {
            drafts.push(Subject::CLUSTER.info(
                "cluster-founded",
                format!("cluster {} was founded", image.cluster_id),
            ));
        }
        let message = format!("controller {id} became the leader");
        drafts.push(Subject::new(CONTROLLER, &id).info("controller-elected", message));
    }
    // A founding and a restore have events of their own.
    for new in change
        .controllers
        .iter()
        .filter(|_| !image.controllers.is_empty())
    {
        let (id, address) = (new.controller_id, &new.rpc_address);
        let (kind, what) = match image.controllers.get(&id) {
            None => ("controller-added", "was added at"),
            Some(old) if old.rpc_address != *address => ("controller-moved", "moved to"),
            Some(_) => continue,
        };
        drafts.push(
            Subject::new(CONTROLLER, &id).info(kind, format!("controller {id} {what} {address}")),
        );
    }
    for id in &change.removed_controllers {
        let message = format!("controller {id} was removed from the cluster");
        drafts.push(Subject::new(CONTROLLER, id).info("controller-removed", message));
    }
    drafts.extend(
        change
            .brokers
            .iter()
            .filter_map(|broker| of_broker(state, broker, outcome)),
    );
    for id in &change.removed_brokers {
        let message = format!("broker {id} was removed from the cluster");
        drafts.push(Subject::new(BROKER, id).info("broker-removed", message));
    }
    for gateway in &change.gateways {
        let id = &gateway.gateway_id;
        let subject = Subject::new(GATEWAY, id);
        drafts.push(match image.gateways.get(id) {
            None => subject.info("gateway-joined", format!("gateway {id} joined")),
            Some(old) if old.incarnation_id == gateway.incarnation_id => continue,
            Some(_) => subject.warning("gateway-restarted", format!("gateway {id} restarted")),
        });
    }
    for id in &change.removed_gateways {
        let message = format!("gateway {id} stopped or is unreachable");
        drafts.push(Subject::new(GATEWAY, id).warning("gateway-left", message));
    }
}

fn of_broker(state: &State, broker: &Broker, outcome: &Outcome) -> Option<Draft> {
    let id = broker.broker_id;
    let subject = Subject::new(BROKER, &id);
    let Some(old) = state.image.brokers.get(&id) else {
        return Some(subject.info(
            "broker-joined",
            format!("broker {id} joined at {}", broker.rpc_address),
        ));
    };
    Some(if matches!(outcome, Outcome::BrokerChangedFolder(_)) {
        subject.warning(
            "broker-folder-changed",
            format!("broker {id} is back with another data folder"),
        )
    } else if broker.fenced && !old.fenced {
        // Fencing has brought the tally up to date.
        let replicas = counted(state.tally.census().broker(id).replica_count, "replica");
        subject.warning(
            "broker-fenced",
            format!("broker {id} stopped or is unreachable; it holds {replicas}"),
        )
    } else if old.fenced && !broker.fenced {
        subject.info("broker-returned", format!("broker {id} is back"))
    } else if old.incarnation_id != broker.incarnation_id {
        subject.warning(
            "broker-restarted",
            format!("broker {id} restarted before its session ended"),
        )
    } else if old.drain != broker.drain {
        let (kind, what) = match broker.drain {
            Drain::None => ("drain-ended", "is no longer drained"),
            Drain::Leaders => ("drain-started", "is being drained of leadership"),
            Drain::Replicas => ("drain-started", "is being drained of all replicas"),
        };
        subject.info(kind, format!("broker {id} {what}"))
    } else {
        return None;
    })
}
