//! A mirror partition that moves to another broker as a copy of its files, without the Raft entries of its state.

use chronik_tests::cluster::Options;
use chronik_tests::mirror::{DEADLINE, assert_takes_transactions};
use chronik_tests::numbered;
use chronik_tests::wait::{holds, wait_quietly_for};

use super::{assert_catches_up, assert_read_only, create_mirror, run, start_pair};

#[test]
fn a_moved_replica_goes_on_copying_and_can_be_promoted() {
    let forgets_soon = [
        ("RAFT_KEEP_BYTES", "1048576"),
        ("RETENTION_CHECK_INTERVAL_MS", "200"),
    ];
    let options = Options::one_controller().with_settings("CHRONIK_BROKER_LOG__", &forgets_soon);
    let (east, west) = start_pair("moves", options);
    assert_takes_transactions(&east);
    create_mirror(&east, &west, "--topics orders --replication-factor 1");
    // Raft trims its log with a delay, so the first move may not need the files.
    wait_quietly_for("a move that copies files", DEADLINE, || {
        numbered::write_full_batches(&east, "orders", 0, 10_000);
        run(&west, "mirror wait standby");
        let next = west.rest().wait_for_leader("orders", 0) % 3 + 1;
        run(
            &west,
            &format!("partition reassign orders:0={next} --wait --yes"),
        );
        let log = west.log(&format!("broker-{next}"));
        holds(
            log.contains("replica installed a copy"),
            "it followed the Raft log",
        )
    });
    assert_read_only(&west);
    numbered::write(&east, "orders", 0, 10);
    assert_catches_up(&east, &west);
    run(&west, "mirror promote standby --yes");
    assert_takes_transactions(&west);
    west.assert_no_panic();
}
