//! ElectLeaders: makes preferred leaders take over at once, without the delay of `placement::run`.

use std::collections::HashSet;
use std::time::Duration;

use chronik_controller_metadata::command::PartitionAt;
use chronik_controller_metadata::command::{Command, WantedLeader};
use chronik_controller_metadata::error;
use chronik_controller_metadata::limits::{PARTITIONS_MAX, check_count};
use chronik_controller_metadata::partition_state::preferred_leader;
use chronik_controller_metadata::refused::Refused;
use chronik_proto::v1;
use chronik_types::cluster_image::{ClusterImage, Partition};
use chronik_types::id::{BrokerId, PartitionIndex, TopicId};
use tonic::Status;

use super::WAIT_MAX;
use super::reassignments::{find, partition_result};
use crate::controller::Controller;

type E = v1::AdminError;

/// Most leader changes in one command.
const LEADERS_PER_COMMAND: usize = 5_000;

/// Attempts to record the requests when partitions change at the same time.
const ATTEMPTS: usize = 5;

/// One partition of the request, and what was decided about it.
struct Asked {
    topic: String,
    partition: i32,
    result: Result<Wanted, Refused>,
}

#[derive(Clone, Copy)]
struct Wanted {
    topic_id: TopicId,
    partition: PartitionIndex,
    leader: BrokerId,
}

pub async fn elect_leaders(
    controller: &Controller,
    request: v1::ElectLeadersRequest,
) -> Result<v1::PartitionResults, Status> {
    check_count("partitions", request.partitions.len(), PARTITIONS_MAX)?;
    let image = controller.image();
    let mut asked = if request.all {
        without_preferred_leader(&image)
    } else {
        named(&image, &request.partitions)
    };
    if request.unclean {
        for one in &mut asked {
            one.result = Err(Refused::new(
                E::UncleanElectionUnsupported,
                "a leader without a majority of the replicas could lose acknowledged records; \
                 bring a majority back, or see `chronik partition recover`",
            ));
        }
    }
    let wanted: Vec<Wanted> = asked
        .iter()
        .filter_map(|one| one.result.as_ref().ok().copied())
        .collect();
    ask(controller, &wanted).await?;
    await_elected(controller, &wanted, request.timeout_ms).await;
    let image = controller.image();
    let partitions = asked
        .into_iter()
        .map(|one| {
            let refused = match one.result {
                Ok(wanted) if leads(&image, &wanted) => None,
                Ok(_) => Some(Refused::new(
                    E::TimedOut,
                    "the leader was asked to hand over and has not done so yet",
                )),
                Err(refused) => Some(refused),
            };
            partition_result(one.topic, one.partition, refused)
        })
        .collect();
    Ok(v1::PartitionResults { partitions })
}

/// Asks the present leaders to hand over. A partition that changes at the same time is asked again.
async fn ask(controller: &Controller, wanted: &[Wanted]) -> Result<(), Status> {
    let mut accepted = 0;
    for _ in 0..ATTEMPTS {
        let missing = not_asked(&controller.image(), wanted);
        if missing.is_empty() {
            break;
        }
        for part in missing.chunks(LEADERS_PER_COMMAND) {
            let leaders = part.to_vec();
            let command = Command::SetWantedLeaders { leaders };
            let answer = controller.propose(command).await;
            answer.map_err(error::next_proposal(accepted))?;
            accepted += 1;
        }
    }
    Ok(())
}

/// The changes that the image does not show yet, neither as done nor as requested.
fn not_asked(image: &ClusterImage, wanted: &[Wanted]) -> Vec<WantedLeader> {
    let missing = wanted.iter().filter_map(|wanted| {
        let partition = image.topic(wanted.topic_id)?.partition(wanted.partition)?;
        let leader = Some(wanted.leader);
        let is_asked = partition.leader == leader || partition.wanted_leader == leader;
        (!is_asked).then(|| WantedLeader {
            at: PartitionAt::of(wanted.topic_id, partition),
            leader,
        })
    });
    missing.collect()
}

fn named(image: &ClusterImage, partitions: &[v1::PartitionRef]) -> Vec<Asked> {
    let mut seen = HashSet::new();
    let mut asked = Vec::with_capacity(partitions.len());
    for wanted in partitions {
        if !seen.insert((wanted.topic.as_str(), wanted.partition)) {
            continue;
        }
        let result = match find(image, &wanted.topic, wanted.partition) {
            Some((topic, partition)) => checked(image, topic.topic_id, partition),
            None => Err(Refused::new(
                E::UnknownPartition,
                "there is no such partition",
            )),
        };
        asked.push(Asked {
            topic: wanted.topic.clone(),
            partition: wanted.partition,
            result,
        });
    }
    asked
}

/// All partitions that are not led by their preferred leader.
fn without_preferred_leader(image: &ClusterImage) -> Vec<Asked> {
    let topics = image.topics.values();
    let partitions = topics.flat_map(|t| t.partitions.iter().map(move |p| (t, p)));
    partitions
        .filter(|(_, partition)| partition.leader != preferred_leader(partition))
        .map(|(topic, partition)| Asked {
            topic: topic.name.to_string(),
            partition: partition.partition.0,
            result: checked(image, topic.topic_id, partition),
        })
        .collect()
}

fn checked(
    image: &ClusterImage,
    topic_id: TopicId,
    partition: &Partition,
) -> Result<Wanted, Refused> {
    let unavailable = |why: &str| Refused::new(E::PreferredLeaderNotAvailable, why);
    let leader = preferred_leader(partition)
        .ok_or_else(|| unavailable("the partition has no preferred leader"))?;
    if partition.leader == Some(leader) {
        let why = "the preferred leader already leads the partition";
        return Err(Refused::new(E::ElectionNotNeeded, why));
    }
    if !image.is_live(leader) || !partition.isr.contains(&leader) {
        return Err(unavailable("the preferred leader is not in sync"));
    }
    if image.is_drained(leader) {
        return Err(unavailable("the preferred leader is being drained"));
    }
    if partition.leader.is_none() {
        return Err(Refused::new(
            E::LeaderNotAvailable,
            "the partition has no leader; one is elected as soon as a majority of its replicas is up",
        ));
    }
    Ok(Wanted {
        topic_id,
        partition: partition.partition,
        leader,
    })
}

fn leads(image: &ClusterImage, wanted: &Wanted) -> bool {
    let partition = image
        .topic(wanted.topic_id)
        .and_then(|topic| topic.partition(wanted.partition));
    partition.is_some_and(|partition| partition.leader == Some(wanted.leader))
}

async fn await_elected(controller: &Controller, wanted: &[Wanted], timeout_ms: u32) {
    let mut images = controller.feed().subscribe();
    let all = images.wait_for(|image| wanted.iter().all(|wanted| leads(image, wanted)));
    let limit = Duration::from_millis(u64::from(timeout_ms)).min(WAIT_MAX);
    // Partitions that still have another leader then are reported as timed out.
    let _ = tokio::time::timeout(limit, all).await;
}

#[cfg(test)]
mod tests {
    use chronik_controller_fixtures::{image, partition_mut};
    use chronik_types::epoch::PartitionEpoch;

    use super::*;

    #[test]
    fn leaders_are_asked_again_until_the_image_shows_the_request() {
        let mut image = image(2, &[&[1, 2]]);
        partition_mut(&mut image, 0).leader = Some(BrokerId(2));
        let asked = without_preferred_leader(&image);
        let wanted = [asked[0].result.as_ref().copied().unwrap()];
        // The request named an earlier epoch, and was skipped.
        partition_mut(&mut image, 0).partition_epoch = PartitionEpoch(7);
        let again = not_asked(&image, &wanted);
        assert_eq!(again.len(), 1);
        assert_eq!(again[0].at.partition_epoch, PartitionEpoch(7));
        partition_mut(&mut image, 0).wanted_leader = Some(BrokerId(1));
        assert!(not_asked(&image, &wanted).is_empty());
    }
}
