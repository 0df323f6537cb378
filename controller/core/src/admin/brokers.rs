//! Drains and unregisters brokers, and changes the cluster's settings.

use chronik_controller_metadata::admin_refusal::AdminRefusal;
use chronik_controller_metadata::apply::check_drain;
use chronik_controller_metadata::command::{
    BrokerRefusal, Command, CommandOutcome, ReassignmentChange,
};
use chronik_controller_metadata::error;
use chronik_controller_metadata::limits::run_blocking;
use chronik_proto::v1;
use chronik_types::cluster_image::{ClusterSettings, DrainMode, ReassignmentCause};
use chronik_types::id::BrokerId;
use tonic::Status;

use crate::controller::ControllerHandle;
use crate::placement::plan::{count_unplaceable_replicas, sorted_partitions};
use crate::scheduler::run::operator_plan_conditions;

type E = v1::AdminError;

/// Upper limit of `reassignment_parallel_max`.
const PARALLEL_MAX: u32 = 100_000;

/// Starts, widens or ends a drain. Ending it also cancels the moves that it requested.
pub async fn set_broker_drain(
    controller: &ControllerHandle,
    request: v1::SetBrokerDrainRequest,
) -> Result<v1::BrokerResult, Status> {
    let broker_id = BrokerId(request.broker_id);
    let drain = DrainMode::from(request.drain());
    let image = controller.image();
    let checked = match image.brokers.get(&broker_id) {
        Some(broker) => check_drain(&image, broker, drain),
        None => Err(BrokerRefusal::Unknown(broker_id)),
    };
    if let Err(refusal) = checked {
        return Ok(broker_result(Err(refusal.into())));
    }
    let before = image.brokers.get(&broker_id).map(|broker| broker.drain);
    if drain == DrainMode::Replicas
        && before != Some(drain)
        && let Some(refused) = capacity_refusal(controller, broker_id).await?
    {
        return Ok(broker_result(Err(refused)));
    }
    let _no_other_change = controller.lock_settings().await;
    let present = controller
        .image()
        .brokers
        .get(&broker_id)
        .map(|broker| broker.drain);
    if drain == DrainMode::Leaders && present == Some(DrainMode::Replicas) {
        let why = format!(
            "broker {broker_id} is being decommissioned, and a drain of only its leaders would cancel that: first run \
             `chronik broker undrain {broker_id}`"
        );
        return Ok(broker_result(Err(AdminRefusal::new(E::Changed, why))));
    }
    let command = Command::SetBrokerDrain { broker_id, drain };
    let result = propose_broker_command(controller, command).await?;
    if result.is_ok() && drain != DrainMode::Replicas {
        cancel_drain_moves(controller, broker_id).await?;
    }
    if result.is_ok() {
        tracing::info!(broker_id = broker_id.0, ?drain, "broker drain changed");
    }
    Ok(broker_result(result))
}

pub async fn unregister_broker(
    controller: &ControllerHandle,
    request: v1::UnregisterBrokerRequest,
) -> Result<v1::BrokerResult, Status> {
    let broker_id = BrokerId(request.broker_id);
    let result =
        propose_broker_command(controller, Command::UnregisterBroker { broker_id }).await?;
    if result.is_ok() {
        tracing::info!(broker_id = broker_id.0, "broker unregistered");
    }
    Ok(broker_result(result))
}

pub async fn alter_cluster_settings(
    controller: &ControllerHandle,
    request: v1::AlterClusterSettingsRequest,
) -> Result<v1::ClusterSettings, Status> {
    let _no_other_change = controller.lock_settings().await;
    let mut settings: ClusterSettings = controller.image().settings.clone();
    if let Some(max) = request.reassignment_parallel_max {
        if !(1..=PARALLEL_MAX).contains(&max) {
            return Err(error::invalid_argument(format!(
                "reassignment_parallel_max must be 1 to {PARALLEL_MAX}"
            )));
        }
        settings.reassignment_parallel_max = max;
    }
    if let Some(rate) = request.reassignment_bytes_per_second {
        settings.reassignment_bytes_per_second = (rate > 0).then_some(rate);
    }
    if let Some(enable) = request.leader_balance_enable {
        settings.leader_balance_enable = enable;
    }
    let command = Command::SetClusterSettings {
        settings: settings.clone(),
    };
    controller
        .propose(command)
        .await
        .map_err(error::proposal_status)?;
    Ok((&settings).into())
}

/// Refuses only what the sizes show to be impossible. The drain checks the capacity again for each move.
async fn capacity_refusal(
    controller: &ControllerHandle,
    broker_id: BrokerId,
) -> Result<Option<AdminRefusal>, Status> {
    let usage = controller.samples().recent_usage().await;
    let (image, conditions) = (
        controller.image(),
        operator_plan_conditions(controller, usage),
    );
    let count =
        run_blocking(move || count_unplaceable_replicas(&image, &conditions, broker_id)).await?;
    let why = format!(
        "without broker {broker_id}, the other brokers have no room for {count} of the replicas: \
         add a broker or disk space, or delete data"
    );
    Ok((count > 0).then(|| AdminRefusal::new(E::BrokerNeeded, why)))
}

/// Cancels the moves that the broker's drain requested, after that drain has ended.
async fn cancel_drain_moves(
    controller: &ControllerHandle,
    broker_id: BrokerId,
) -> Result<(), Status> {
    let image = controller.image();
    let of_drain = sorted_partitions(&image)
        .into_iter()
        .filter(|(_, partition)| {
            let moving = partition.reassignment.as_deref();
            moving.is_some_and(|moving| {
                moving.cause == ReassignmentCause::Drain
                    && moving.original.contains(&broker_id)
                    && !moving.target.contains(&broker_id)
            })
        });
    let changes: Vec<_> = of_drain
        .map(|(topic_id, partition)| ReassignmentChange {
            topic_id,
            partition: partition.partition,
            target: None,
            cause: ReassignmentCause::Drain,
            // A move that was requested since stays.
            planned_from: Some(partition.planned_brokers()),
            keeps_replica_count: false,
        })
        .collect();
    if !changes.is_empty() {
        let command = Command::AlterReassignments { changes };
        let response = controller.propose(command).await;
        response.map_err(error::partial_proposal_status(1))?;
    }
    Ok(())
}

async fn propose_broker_command(
    controller: &ControllerHandle,
    command: Command,
) -> Result<Result<(), AdminRefusal>, Status> {
    match controller
        .propose(command)
        .await
        .map_err(error::proposal_status)?
    {
        CommandOutcome::Broker(result) => Ok(result.map_err(AdminRefusal::from)),
        _ => Err(error::unexpected_outcome("broker")),
    }
}

fn broker_result(result: Result<(), AdminRefusal>) -> v1::BrokerResult {
    match result {
        Ok(()) => v1::BrokerResult::default(),
        Err(refused) => v1::BrokerResult {
            error: refused.error.into(),
            error_message: refused.message,
        },
    }
}
