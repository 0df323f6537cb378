//! Deletion of records from the bucket. On S3, with virtual-hosted-style URLs and server-side encryption.

use chronik_tests::kafka_tools::{CONFIGS, KafkaTools, TOPICS};
use chronik_tests::tools::words;

use super::*;

#[test]
fn objects_are_deleted_by_retention_on_request_and_with_their_topic() {
    let tiered = TieredCluster::start_with("tier-retention", |relay| {
        if Platform::chosen() != Platform::S3 {
            return options(relay, &[AT_ONCE]);
        }
        // The relay is the proxy, so no name has to be resolved.
        let proxy = format!("http://{}", relay.address());
        let mut options = options(
            relay,
            &[AT_ONCE, ("HTTP_PROXY", &proxy), ("http_proxy", &proxy)],
        );
        let bucket = [
            ("ENDPOINT", "http://s3.localhost"),
            ("PATH_STYLE", "false"),
            ("ENCRYPTION", "AES256"),
        ];
        options.environment.extend(
            bucket
                .into_iter()
                .flat_map(|(name, value)| bucket_setting(name, value)),
        );
        relay.set(|request| {
            let is_encrypted = request.header("x-amz-server-side-encryption") == Some("AES256");
            match request.header("host") == Some("chronik.s3.localhost")
                && (is_encrypted || !request.is("PUT", "") || request.is("PUT", "partNumber="))
            {
                true => request.forward(),
                false => s3::relay::error(403, "AccessDenied", ""),
            }
        });
        options
    });
    let (operator, tools) = (tiered.operator(), KafkaTools::start(&tiered.cluster));
    let begins_at = |start: u64, end: u64| {
        tiered.wait_until("kept", "the log start to rise", |state| {
            state["log_start_offset"] == start
        });
        assert_eq!(read(&tiered.cluster, "kept"), Vec::from_iter(start..end));
    };
    let has_objects_from = |offset: u64| {
        let first = format!("{}{offset:020}", tiered.prefix("kept"));
        wait_for("older objects to be deleted", DEADLINE, || {
            let segments = tiered.segments("kept");
            holds(
                segments.first().is_some_and(|key| key.starts_with(&first)),
                segments.join(", "),
            )
        });
    };
    let has_no_objects = || {
        wait_for("all objects to be deleted", DEADLINE, || {
            let segments = tiered.segments("kept");
            holds(segments.is_empty(), segments.join(", "))
        });
    };
    tiered.create("kept", json!({}));
    (0..4).for_each(|round| tiered.fill("kept", round * 100, round * 100 + 100));

    // A little less than 300 records. As in Kafka, at least so much stays.
    operator.chronik("topic alter-config kept --set retention.bytes=304000 --yes");
    begins_at(100, 400);
    has_objects_from(100);

    let file = tiered.cluster.file("delete.json");
    let wanted =
        json!({"version": 1, "partitions": [{"topic": "kept", "partition": 0, "offset": 200}]});
    std::fs::write(&file, wanted.to_string()).expect("the folder is writable");
    tools.ok(
        "org.apache.kafka.tools.DeleteRecordsCommand",
        &["--offset-json-file", &file.to_string_lossy()],
    );
    begins_at(200, 400);
    has_objects_from(200);

    operator.chronik("topic alter-config kept --set retention.ms=1 --yes");
    begins_at(400, 400);
    has_no_objects();

    operator
        .chronik("topic alter-config kept --delete retention.ms --delete retention.bytes --yes");
    tiered.fill("kept", 400, 500);
    // Records that a follower still has would stay.
    tiered.wait_for_empty_disks("kept");
    let off = "topic alter-config kept --set remote.storage.enable=false --yes";
    operator.assert_fails(off, "remote.log.delete.on.disable=true");
    operator.assert_fails(off, "disks lack offsets 400 to 499 of partition 0");
    // Kafka's admin client asks with IncrementalAlterConfigs.
    let alter = "--alter --topic kept --add-config remote.storage.enable=false";
    let refused = tools.run(CONFIGS, &words(alter));
    let output = format!("{}{}", refused.stdout, refused.stderr);
    assert!(!refused.success, "{output}");
    for part in [
        "InvalidConfigurationException",
        "remote.log.delete.on.disable=true",
        "disks lack offsets 400 to 499 of partition 0",
    ] {
        assert!(output.contains(part), "{part}: {output}");
    }
    begins_at(400, 500);
    operator.chronik(&format!("{off} --set remote.log.delete.on.disable=true"));
    write(&tiered.cluster, "kept", 500, 100);
    begins_at(500, 600);
    has_no_objects();

    operator.chronik("topic alter-config kept --set remote.storage.enable=true");
    tiered.wait_until_only_in_bucket("kept", 600);
    let preview = format!("{off} --set remote.log.delete.on.disable=false");
    operator.assert_fails(&preview, "disks lack offsets 500 to 599 of partition 0");
    begins_at(500, 600);
    operator.chronik("tier check");

    operator.chronik("topic delete kept --yes");
    wait_for("the topic's objects to be deleted", DEADLINE, || {
        let keys = tiered.s3.keys("topics/");
        holds(keys.is_empty(), keys.join(", "))
    });

    let compacted =
        "--create --topic c --config remote.storage.enable=true --config cleanup.policy=compact";
    let refused = tools.run(TOPICS, &words(compacted));
    assert!(
        !refused.success
            && refused
                .stdout
                .contains("cannot be used with cleanup.policy=compact"),
        "{refused:?}"
    );
    tiered.stop();
}
