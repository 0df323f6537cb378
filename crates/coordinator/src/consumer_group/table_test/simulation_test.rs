//! Clients of both protocols start, stop and lose responses in random order, while the coordinator fails over with a
//! compacted log. No partition may have two owners, and in the end each has one.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::consumer_group::consumer_protocol::ConsumerSubscription;

struct Client {
    id: String,
    protocol: Protocol,
    /// 0 until it has joined.
    epoch: i32,
    owned: AssignedPartitions,
    /// Its last assignment, which it has not applied yet.
    assigned: Option<AssignedPartitions>,
    has_to_join: bool,
    /// A consumer sends all fields after an error.
    is_unsure: bool,
    waiting: Option<oneshot::Receiver<ClassicResponse>>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Protocol {
    Consumer,
    Eager,
    Cooperative,
}

impl Client {
    fn new(id: String, protocol: Protocol) -> Client {
        let (owned, assigned, waiting) = (AssignedPartitions::new(), None, None);
        Client {
            id,
            protocol,
            epoch: 0,
            owned,
            assigned,
            has_to_join: true,
            is_unsure: true,
            waiting,
        }
    }

    fn act(&mut self, c: &mut Coordinator, loses_response: bool) {
        if let Some(assigned) = self.assigned.take() {
            self.has_to_join |= !self.owned.is_subset(&assigned);
            self.owned = assigned;
        } else if self.protocol == Protocol::Consumer {
            self.heartbeat(c, loses_response);
        } else if let Err(error) = self.classic(c, loses_response) {
            self.has_to_join = true;
            match error {
                GroupError::UnknownMember => {
                    *self = Client::new(format!("{}'", self.id), self.protocol)
                }
                GroupError::IllegalGeneration => self.owned.clear(),
                GroupError::RebalanceInProgress | GroupError::NotCoordinator => {}
                other => panic!("{other:?}"),
            }
        }
    }

    fn heartbeat(&mut self, c: &mut Coordinator, loses_response: bool) {
        let fields = if self.is_unsure {
            joins(&self.id)
        } else {
            beat(&self.id, 0)
        };
        let request = GroupHeartbeatRequest {
            member_epoch: self.epoch,
            owned: Some(self.owned.clone()),
            ..fields
        };
        let response = c.send(GroupKind::Consumer, &request);
        self.is_unsure = loses_response;
        match response {
            _ if loses_response => {}
            Ok(response) => {
                (self.epoch, self.assigned) = (response.member_epoch, response.assignment)
            }
            Err(
                GroupError::UnknownMember | GroupError::UnknownGroup | GroupError::WrongType(_),
            ) if self.epoch > 0 => {
                *self = Client::new(self.id.clone(), self.protocol);
            }
            Err(GroupError::FencedMemberEpoch) => {
                *self = Client::new(self.id.clone(), self.protocol)
            }
            Err(other) => panic!("{other:?}"),
        }
    }

    fn classic(&mut self, c: &mut Coordinator, loses_response: bool) -> Result<(), GroupError> {
        let Some(waiting) = &mut self.waiting else {
            if !std::mem::take(&mut self.has_to_join) {
                return c.classic_heartbeat(&self.id, self.epoch);
            }
            if self.protocol == Protocol::Eager {
                self.owned.clear();
            }
            self.waiting = Some(c.begin_join(&self.id, self.epoch > 0, &self.owned));
            self.epoch = self.epoch.max(1);
            return Ok(());
        };
        let reply = match waiting.try_recv() {
            Err(oneshot::error::TryRecvError::Empty) => return Ok(()),
            reply => reply.ok().filter(|_| !loses_response),
        };
        self.waiting = None;
        match reply.ok_or(GroupError::NotCoordinator)? {
            ClassicResponse::Join(joined) => {
                let joined = joined.map_err(|refused| refused.error)?;
                self.epoch = joined.generation;
                let assignments = assign(&joined, c.view.load().partition_count(topic_id("t")));
                self.waiting = Some(c.begin_sync(&joined, assignments));
            }
            ClassicResponse::Sync(synced) => {
                self.assigned = Some(with_ids(
                    ConsumerAssignment::parse(&synced?.assignment)
                        .unwrap()
                        .partitions,
                ))
            }
        }
        Ok(())
    }

    fn is_member(&self, c: &Coordinator) -> bool {
        match c.table.get("g") {
            Some(CoordinatedGroup::Assigned(group)) => group.members.contains_key(&self.id),
            Some(CoordinatedGroup::Classic(group)) => group.members().contains_key(&self.id),
            None => false,
        }
    }
}

/// A classic leader's assignment: round robin, without what others still own.
fn assign(
    joined: &v1::JoinGroupResponse,
    partition_count: i32,
) -> Vec<(String, AssignedPartitions)> {
    let members = joined.members.iter();
    let owned: Vec<_> = members
        .map(|one| with_ids(ConsumerSubscription::parse(&one.metadata).unwrap().owned))
        .collect();
    let part = |at: usize| {
        let all = (0..partition_count)
            .skip(at)
            .step_by(owned.len())
            .map(|index| (topic_id("t"), index));
        all.filter(|one| owned[at].contains(one) || !owned.iter().any(|other| other.contains(one)))
            .collect()
    };
    (0..owned.len())
        .map(|at| (joined.members[at].member_id.clone(), part(at)))
        .collect()
}

/// The number of partitions that have an owner.
fn check_owners(c: &Coordinator, clients: &[Client], seed: u64) -> usize {
    let mut seen = AssignedPartitions::new();
    for client in clients.iter().filter(|client| client.is_member(c)) {
        let is_alone = client.owned.iter().all(|partition| seen.insert(*partition));
        assert!(
            is_alone,
            "seed {seed}: {} owns a partition of another member",
            client.id
        );
    }
    seen.len()
}

fn simulate(seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    let (mut c, mut clients, mut partition_count) =
        (Coordinator::with(|_| {}), Vec::<Client>::new(), 4);
    let classic = if seed.is_multiple_of(2) {
        Protocol::Eager
    } else {
        Protocol::Cooperative
    };
    for number in 0..400 {
        let at = random.random_range(0..clients.len().max(1));
        match random.random_range(0..100) {
            0..5 if clients.len() < 5 => {
                let protocol = if random.random() {
                    classic
                } else {
                    Protocol::Consumer
                };
                clients.push(Client::new(format!("m{number}"), protocol));
            }
            5..9 if !clients.is_empty() => {
                let stopped = [leaving_member(&clients.swap_remove(at).id)];
                if random.random_bool(0.8) {
                    // It may not be a member.
                    let _ = c.run(|table, step| table.leave(step, "g", &stopped));
                }
            }
            9..12 => c.fail_over_compacted(
                random.random_range(0..=c.log.records.len()),
                random.random(),
            ),
            12 => {
                partition_count += 1;
                c.set_topics(&[("t", partition_count)]);
            }
            13..25 => c.wait(Duration::from_millis(random.random_range(0..3_000))),
            _ if !clients.is_empty() => clients[at].act(&mut c, random.random_bool(0.05)),
            _ => {}
        }
        check_owners(&c, &clients, seed);
    }
    // Classic leaders watch the number of partitions themselves.
    clients
        .iter_mut()
        .for_each(|client| client.has_to_join = true);
    for _ in 0..120 {
        clients
            .iter_mut()
            .for_each(|client| client.act(&mut c, false));
        c.wait(Duration::from_secs(1));
        check_owners(&c, &clients, seed);
    }
    if !clients.is_empty() {
        assert_eq!(
            check_owners(&c, &clients, seed),
            partition_count as usize,
            "seed {seed}: {}",
            c.state()
        );
        assert!(
            c.state().ends_with(&format!("Stable {}", clients.len())),
            "seed {seed}: {}",
            c.state()
        );
    }
}

#[test]
fn each_partition_has_one_owner_whatever_happens() {
    (0..std::env::var("SEEDS").map_or(100, |n| n.parse().unwrap())).for_each(simulate);
}
