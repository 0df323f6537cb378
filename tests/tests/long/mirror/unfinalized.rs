//! A standby that runs on the data of release 0.2 makes no planned switch until its upgrade is finalized.

use chronik_tests::cluster::Cluster;
use chronik_tests::operator::Operator;
use chronik_tests::released::folders::{self, ExternalFolders};
use chronik_tests::released::{content, folder, level_2};

#[test]
fn a_promotion_is_refused_until_the_upgrade_is_finalized() {
    let (outside, data) = (
        ExternalFolders::create(),
        folders::unpack(&folder().join("2a4ab0a")),
    );
    let options = outside.with_wal(outside.with_bucket(content::options()));
    let mut cluster = Cluster::start_with("unfinalized", options);
    folders::restart_on(&mut cluster, Some(&outside), data.path());
    let mut source = cluster.start_another("unfinalized-source", content::options());
    let data = folders::unpack(&folder().join("2a4ab0a"));
    folders::restart_on(&mut source, None, &data.path().join(folders::SOURCE));
    level_2::point_mirror_at(&cluster, &source);

    let operator = Operator::of(&cluster);
    for command in [
        "wait standby",
        "promote standby --dry-run",
        "promote standby --yes",
    ] {
        operator.assert_fails(&format!("mirror {command}"), "cluster upgrade finalize");
    }
    level_2::assert_copy_is_read_only(&cluster);
    cluster.stop();
}
