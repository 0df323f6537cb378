//! Registration, heartbeats and reports of brokers and gateways.
//!
//! Invariant: a heartbeat is checked against the applied image and changes only the
//! leader's memory, unless it ends the session.

mod gateways;

use std::time::Duration;

use chronik_client::{
    COUNTER_HEADER, LAST_EPOCH_HEADER, mark_as_duplicate_process, read_number_header,
};
use chronik_controller_metadata::command::{
    BrokerSession, Command, CommandOutcome, HeldReplica, PartitionReport, RegisterBroker,
    ReportOutcome, ReportPartitions,
};
use chronik_controller_metadata::error;
use chronik_proto::v1::sessions_server::Sessions;
use chronik_proto::{parse_uuid, v1};
use chronik_types::epoch::{BrokerEpoch, LeaderEpoch, PartitionEpoch};
use chronik_types::id::{BrokerId, RaftGroupId};
use chronik_types::incarnation::have_same_lock;
use tonic::{Request, Status};

use crate::controller::forwarding::{LeaderCall, ResponseFuture};
use crate::controller::member_reports::MemberReport;
use crate::controller::{ControllerHandle, now};
use crate::history;
use crate::leader_call;

const NAME_LENGTH_MAX: usize = 255;
/// Most registered brokers, and most registered gateways.
const MEMBERS_MAX: usize = 10_000;
/// Most reports in one command.
const REPORTS_PER_COMMAND: usize = 5000;

pub struct SessionsRpc {
    controller: ControllerHandle,
}

impl SessionsRpc {
    pub fn new(controller: ControllerHandle) -> Self {
        Self { controller }
    }

    async fn propose(&self, command: Command) -> Result<CommandOutcome, Status> {
        let outcome = self.controller.propose(command).await;
        outcome.map_err(error::proposal_status)
    }

    async fn register_broker_as_leader(
        &self,
        last_epoch: u64,
        request: v1::RegisterBrokerRequest,
    ) -> Result<v1::RegisterBrokerResponse, Status> {
        let _registrations = self.controller.registration_lock().read().await;
        let image = self.controller.image();
        if !request.cluster_id.is_empty() && request.cluster_id != image.cluster_id {
            return Err(Status::failed_precondition(format!(
                "the broker's data belongs to cluster {}, this is cluster {}",
                request.cluster_id, image.cluster_id
            )));
        }
        let broker_id = BrokerId(request.broker_id);
        if broker_id.0 < 0 {
            return Err(error::invalid_argument(format!(
                "broker id {broker_id} is below 0"
            )));
        }
        let leadership = &request.leadership[..];
        history::check_broker_revision(&self.controller, broker_id, request.revision, leadership)
            .await?;
        let image = self.controller.image();
        if !image.brokers.contains_key(&broker_id) && image.brokers.len() >= MEMBERS_MAX {
            return Err(Status::resource_exhausted("too many brokers"));
        }
        check_length("rpc_address", &request.rpc_address)?;
        check_length("rack", request.rack.as_deref().unwrap_or("none"))?;
        let incarnation_id = parse_uuid("incarnation_id", &request.incarnation_id)
            .map_err(error::invalid_argument)?;
        let other = image.brokers.get(&broker_id);
        let other = other.filter(|holder| holder.incarnation_id != incarnation_id);
        let same_lock =
            other.and_then(|holder| have_same_lock(holder.incarnation_id, incarnation_id));
        // This process has run both before and after the registration of the other one.
        let was_replaced =
            other.is_some_and(|holder| (1..holder.broker_epoch.0).contains(&last_epoch));
        if was_replaced && same_lock == Some(false) {
            return Err(refuse_clone(broker_id));
        }
        // Only a proof that the registered process has ended cuts its session short. If its stored incarnation id
        // names no lock, that proof is its port.
        // A copy of a machine's memory names the same lock, so that is no proof about a later process.
        if let Some(holder) = other
            && !holder.fenced
            && (was_replaced || !same_lock.unwrap_or(holder.rpc_address == request.rpc_address))
        {
            let refusal = Status::already_exists(format!(
                "broker id {broker_id} is in use by another process with another data folder, or with a copy of \
                 this one: it is registered at {}",
                holder.rpc_address
            ));
            let session = BrokerSession {
                broker_id,
                broker_epoch: holder.broker_epoch,
            };
            let is_clone = self
                .controller
                .lock_session_tracker()
                .record_refused_broker(incarnation_id, session);
            return Err(match is_clone {
                true => mark_as_duplicate_process(refusal),
                false => refusal,
            });
        }
        self.controller.member_reports().admit(
            &image,
            incarnation_id,
            MemberReport::from_reported(request.level_max, request.build.clone()),
        )?;
        // What the broker holds only matters if the controllers' state of it is from before a restore.
        let known = image.brokers.get(&broker_id);
        let is_older = known.is_some_and(|known| image.registration_predates_restore(known));
        let held = (request.names_held_replicas && is_older).then(|| {
            let replicas = request.held_replicas.iter();
            replicas
                .map(|held| HeldReplica {
                    raft_group_id: RaftGroupId(held.raft_group_id),
                    incarnation: held.incarnation,
                })
                .collect()
        });
        let command = Command::RegisterBroker(RegisterBroker {
            broker_id,
            incarnation_id,
            rpc_address: request.rpc_address,
            rpc_ip: request.rpc_ip.parse().ok(),
            rack: request.rack.filter(|rack| !rack.is_empty()),
            storage_id: parse_uuid("storage_id", &request.storage_id)
                .map_err(error::invalid_argument)?,
            held,
            transaction_version: request.transaction_version,
        });
        let outcome = self.propose(command).await?;
        if let CommandOutcome::BrokerChangedFolder(_) = outcome {
            tracing::warn!(
                broker_id = broker_id.0,
                "broker started with another data folder than last time"
            );
        }
        match outcome {
            CommandOutcome::BrokerRegistered(broker_epoch)
            | CommandOutcome::BrokerChangedFolder(broker_epoch) => {
                let session = BrokerSession {
                    broker_id,
                    broker_epoch,
                };
                self.controller
                    .lock_session_tracker()
                    .renew_broker(session, now());
                tracing::info!(
                    broker_id = broker_id.0,
                    broker_epoch = broker_epoch.0,
                    "broker registered"
                );
                let config = self.controller.config();
                Ok(v1::RegisterBrokerResponse {
                    broker_epoch: broker_epoch.0,
                    session_timeout_ms: config.session_timeout_ms,
                    heartbeat_interval_ms: config.session_heartbeat_interval_ms,
                    cluster_id: self.controller.image().cluster_id.clone(),
                })
            }
            CommandOutcome::BrokerIdInUse => Err(Status::already_exists(format!(
                "broker id {broker_id} is in use by another process with another data folder"
            ))),
            _ => Err(error::unexpected_outcome("RegisterBroker")),
        }
    }

    async fn broker_heartbeat_as_leader(
        &self,
        counter: u64,
        request: v1::BrokerHeartbeatRequest,
    ) -> Result<v1::BrokerHeartbeatResponse, Status> {
        self.controller.metrics().record_broker_heartbeat();
        let session = BrokerSession {
            broker_id: BrokerId(request.broker_id),
            broker_epoch: BrokerEpoch(request.broker_epoch),
        };
        let (revision, leadership) = (request.revision, &request.leadership[..]);
        history::check_broker_revision(&self.controller, session.broker_id, revision, leadership)
            .await?;
        let image = self.controller.image();
        let broker = image.brokers.get(&session.broker_id);
        let live = broker.is_some_and(|b| !b.fenced && b.broker_epoch == session.broker_epoch);
        if let Some(broker) = broker.filter(|_| live)
            && !self
                .controller
                .lock_session_tracker()
                .record_heartbeat_counter(broker.broker_id, broker.incarnation_id, counter)
        {
            return Err(refuse_clone(broker.broker_id));
        }
        if live && request.shutting_down {
            let command = Command::FenceBrokers {
                brokers: vec![session],
            };
            self.propose(command).await?;
            self.controller.lock_session_tracker().end_broker(session);
            tracing::info!(
                broker_id = session.broker_id.0,
                "broker fenced: it is shutting down"
            );
            return Ok(v1::BrokerHeartbeatResponse { fenced: true });
        }
        if let Some(broker) = broker.filter(|_| live) {
            let lag = image.revision.saturating_sub(request.revision);
            self.controller
                .metrics()
                .node
                .set_watch_lag(broker.broker_id, lag);
            self.controller.member_reports().admit(
                &image,
                broker.incarnation_id,
                MemberReport::from_reported(request.level_max, request.build.clone())
                    .with_security(request.security),
            )?;
            self.controller
                .lock_session_tracker()
                .renew_broker(session, now());
        }
        // A leader of the previous release stores version 0 in a new cluster, until all controllers have responded.
        let version = request.transaction_version;
        let is_as_registered = broker.is_some_and(|b| b.transaction_version == version);
        Ok(v1::BrokerHeartbeatResponse {
            fenced: !live || !is_as_registered,
        })
    }

    async fn report_partitions_as_leader(
        &self,
        request: v1::ReportPartitionsRequest,
    ) -> Result<v1::ReportPartitionsResponse, Status> {
        let session = BrokerSession {
            broker_id: BrokerId(request.broker_id),
            broker_epoch: BrokerEpoch(request.broker_epoch),
        };
        let mut response = v1::ReportPartitionsResponse::default();
        let image = self.controller.image();
        let current = image
            .brokers
            .get(&session.broker_id)
            .is_some_and(|b| !b.fenced && b.broker_epoch == session.broker_epoch);
        if current {
            let followers = request.progress.into_iter().chain(request.lagging);
            let catch_ups = &mut self.controller.lock_move_tracker().catch_ups;
            catch_ups.record_report(session.broker_id, followers, &request.copies, now());
        } else if request.reports.is_empty() {
            response.fenced = true;
        }
        for reports in request.reports.chunks(REPORTS_PER_COMMAND) {
            let command = Command::ReportPartitions(ReportPartitions {
                session,
                reports: reports.iter().map(report_from_wire).collect(),
            });
            match self.propose(command).await? {
                CommandOutcome::Reported(outcomes) => {
                    let results = reports.iter().zip(outcomes).map(|(report, outcome)| {
                        v1::PartitionReportResult {
                            raft_group_id: report.raft_group_id,
                            outcome: outcome_to_wire(outcome).into(),
                        }
                    });
                    response.results.extend(results);
                }
                CommandOutcome::Fenced => {
                    response.fenced = true;
                    return Ok(response);
                }
                _ => return Err(error::unexpected_outcome("ReportPartitions")),
            }
        }
        Ok(response)
    }
}

fn refuse_clone(broker_id: BrokerId) -> Status {
    mark_as_duplicate_process(Status::already_exists(format!(
        "another process has run as broker {broker_id} at the same time"
    )))
}

fn check_length(field: &'static str, text: &str) -> Result<(), Status> {
    if (1..=NAME_LENGTH_MAX).contains(&text.len()) {
        return Ok(());
    }
    Err(error::invalid_argument(format!(
        "{field} must have 1 to {NAME_LENGTH_MAX} bytes"
    )))
}

pub fn report_from_wire(report: &v1::PartitionReport) -> PartitionReport {
    let caught_up = report
        .replicas
        .iter()
        .filter(|replica| replica.state() == v1::replica_progress::State::CaughtUp)
        .map(|replica| BrokerId(replica.broker_id))
        .collect();
    PartitionReport {
        raft_group_id: RaftGroupId(report.raft_group_id),
        leader_epoch: LeaderEpoch(report.leader_epoch),
        partition_epoch: PartitionEpoch(report.partition_epoch),
        caught_up,
        voters: report.voters.iter().map(|id| (*id).into()).collect(),
    }
}

fn outcome_to_wire(outcome: ReportOutcome) -> v1::partition_report_result::Outcome {
    use v1::partition_report_result::Outcome;
    match outcome {
        ReportOutcome::Accepted => Outcome::Accepted,
        ReportOutcome::StalePartitionEpoch => Outcome::StalePartitionEpoch,
        ReportOutcome::StaleLeaderEpoch => Outcome::StaleLeaderEpoch,
        ReportOutcome::UnknownPartition => Outcome::UnknownPartition,
    }
}

/// Defines the handler of one call: runs it here if this controller leads, else forwards it to the leader. With a
/// header, the number in it is the first argument.
macro_rules! decided_by_leader {
    ($name:ident, $here:ident, $request:ty, $response:ty $(, $header:ident)?) => {
        // What `async_trait` generates for an `async fn`; it does not look into macros.
        fn $name<'a, 'b>(&'a self, request: Request<$request>) -> ResponseFuture<'b, $response>
        where
            'a: 'b,
            Self: 'b,
        {
            const FORWARD: LeaderCall<$request, $response> = leader_call!(sessions, $name);
            let local = move |request: Request<$request>| async move {
                let response = self.$here($(read_number_header(&request, $header)?,)? request.into_inner()).await?;
                Ok(self.controller.respond(response))
            };
            self.controller.on_leader(request, Duration::ZERO, FORWARD, local)
        }
    };
}

#[tonic::async_trait]
impl Sessions for SessionsRpc {
    decided_by_leader!(
        register_broker,
        register_broker_as_leader,
        v1::RegisterBrokerRequest,
        v1::RegisterBrokerResponse,
        LAST_EPOCH_HEADER
    );
    decided_by_leader!(
        broker_heartbeat,
        broker_heartbeat_as_leader,
        v1::BrokerHeartbeatRequest,
        v1::BrokerHeartbeatResponse,
        COUNTER_HEADER
    );
    decided_by_leader!(
        report_partitions,
        report_partitions_as_leader,
        v1::ReportPartitionsRequest,
        v1::ReportPartitionsResponse
    );
    decided_by_leader!(
        register_gateway,
        register_gateway_as_leader,
        v1::RegisterGatewayRequest,
        v1::RegisterGatewayResponse
    );
    decided_by_leader!(
        gateway_heartbeat,
        gateway_heartbeat_as_leader,
        v1::GatewayHeartbeatRequest,
        v1::GatewayHeartbeatResponse
    );
}
