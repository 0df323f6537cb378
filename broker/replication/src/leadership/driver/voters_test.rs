//! Tests of when a leader changes its voters.

use std::sync::Arc;

use chronik_client::ClusterView;
use chronik_types::cluster_image::{Broker, Partition};
use chronik_types::epoch::LeaderEpoch;
use chronik_types::id::BrokerId;
use tokio::sync::watch;

use super::hand_back_test::{GROUP, Scene, image, partition};
use crate::leadership::hand_over::HandOverOutcome;
use crate::peers::LinkState::{OneWay, Up};
use crate::testing::values::{broker, links};

/// Regression: a broker with an image from before a move was elected, and undid the move.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_changes_voters_only_on_a_live_image_that_has_recorded_it() {
    let mut scene = Scene::start().await;
    let (all, leadership) = (
        scene.replicas(),
        scene.cluster.replica(0).watch_leadership(),
    );
    let own = leadership.borrow().leader_epoch;
    let earlier = LeaderEpoch(own.0 - 1);
    let shown = |replica_count: usize, leader, leader_epoch| {
        let partition = Partition {
            leader: Some(BrokerId(leader)),
            leader_epoch,
            wanted_leader: None,
            ..partition(all[..replica_count].to_vec())
        };
        image(partition, &[])
    };
    // The log has three voters, and the assignment two.
    scene.open(shown(2, 1, earlier));
    for (what, image, live, changes) in [
        ("an earlier epoch", shown(2, 1, earlier), true, false),
        ("another leader", shown(2, 2, own), true, false),
        ("a saved image", shown(2, 1, own), false, false),
        ("another assignment", shown(3, 1, own), true, false),
        ("the current image", shown(2, 1, own), true, true),
    ] {
        let view = ClusterView {
            image: Arc::new(image),
            live,
            connected: live,
        };
        scene.driver.options.view = watch::channel(view.clone()).1;
        scene.driver.on_view_changed(&view);
        let change = &scene.driver.groups[&GROUP].changing_voters;
        assert_eq!(change.is_some(), changes, "{what}");
    }
    scene.end().await;
}

/// Regression: a move that had given way to a hand-over never went on if that failed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_of_voters_goes_on_after_a_hand_over_that_had_no_effect() {
    for outcome in [HandOverOutcome::NoneReady, HandOverOutcome::Failed] {
        let mut scene = Scene::start().await;
        let all = scene.replicas();
        let shrunk = Partition {
            leader_epoch: scene
                .cluster
                .replica(0)
                .watch_leadership()
                .borrow()
                .leader_epoch,
            wanted_leader: None,
            ..partition(all[..2].to_vec())
        };
        // No change gets its turn, so the voters stay as they are.
        scene.driver.voter_change_permits.forget_permits(usize::MAX);
        scene.open(image(shrunk, &[]));
        let group = scene.driver.groups.get_mut(&GROUP).unwrap();
        group.changing_voters.take().unwrap().cancel();
        group.pending_successor = Some(all[1]);
        scene.driver.reconcile_voters(GROUP);
        assert!(scene.driver.groups[&GROUP].changing_voters.is_none());
        scene.driver.on_hand_over_ended(GROUP, outcome);
        let change = &scene.driver.groups[&GROUP].changing_voters;
        assert!(change.is_some(), "{outcome:?}");
        scene.end().await;
    }
}

/// Regression: the leader handed over to a fenced broker, which gave the partition back, again and again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_leaves_the_group_only_if_another_voter_could_lead() {
    for (state, is_fenced, leaves) in [(Up, false, true), (Up, true, false), (OneWay, false, false)]
    {
        let mut scene = Scene::start().await;
        let all = scene.replicas();
        let moved = Partition {
            leader_epoch: scene
                .cluster
                .replica(0)
                .watch_leadership()
                .borrow()
                .leader_epoch,
            wanted_leader: None,
            ..partition(all[1..2].to_vec())
        };
        let mut image = image(moved, &[]);
        image.brokers.insert(
            BrokerId(2),
            Broker {
                fenced: is_fenced,
                ..broker(BrokerId(2))
            },
        );
        scene.driver.links = links(&[(2, state), (3, Up)]);
        scene.open(image);
        assert_eq!(
            scene.driver.groups[&GROUP].changing_voters.is_some(),
            leaves,
            "{state:?}, {is_fenced}"
        );
        scene.end().await;
    }
}
