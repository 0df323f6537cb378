//! A mirror partition that moves to another broker as a copy of its files, without the Raft entries of its state.

use chronik_tests::cluster::Options;
use chronik_tests::mirror::assert_takes_transactions;
use chronik_tests::numbered;

use super::{assert_catches_up, assert_read_only, create_mirror, run, start_pair};

#[test]
fn a_moved_replica_goes_on_copying_and_can_be_promoted() {
    let options = Options::one_controller().with_busy_maintenance();
    let (east, west) = start_pair("moves", options);
    assert_takes_transactions(&east);
    create_mirror(&east, &west, "--topics orders --replication-factor 1");
    numbered::write_full_batches(&east, "orders", 0, 10_000);
    run(&west, "mirror wait standby");
    let next = west.rest().wait_for_leader("orders", 0) % 3 + 1;
    run(
        &west,
        &format!("partition reassign orders:0={next} --wait --yes"),
    );
    let log = west.log(&format!("broker-{next}"));
    assert!(log.contains("replica installed a copy"), "{log}");
    assert_read_only(&west);
    numbered::write(&east, "orders", 0, 10);
    assert_catches_up(&east, &west);
    run(&west, "mirror promote standby --yes");
    assert_takes_transactions(&west);
    west.assert_no_panic();
}
