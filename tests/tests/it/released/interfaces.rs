//! Today's programs have the flags, settings, metrics, routes and contracts of the previous release.

use chronik_tests::cluster::Cluster;
use chronik_tests::project_root;
use chronik_tests::released::interfaces::ReleasedInterfaces;
use chronik_tests::released::{content, contracts, programs, read, services, text_of};
use chronik_tests::rest::Rest;
use chronik_tests::wait::wait_quietly_for;

use super::{DEADLINE, PREVIOUS, assert_kept};

fn previous() -> ReleasedInterfaces {
    ReleasedInterfaces::of(&PREVIOUS.folder())
}

#[test]
fn every_released_flag_and_setting_is_accepted() {
    let (previous, flags) = (previous(), text_of(programs::flags()));
    let released = previous.read("flags.txt");
    let kept = Vec::from_iter(released.lines().filter(|line| !line.contains(" needs ")));
    previous.assert_kept("flags.txt", &kept.join("\n"), &flags);
    // Optional arguments must stay optional.
    for command in released.lines().filter(|line| is_command(line)) {
        let of_command = |line: &&str| {
            line.strip_prefix(command)
                .is_some_and(|rest| rest.starts_with(" needs "))
        };
        let new: Vec<&str> = flags.lines().filter(of_command).collect();
        assert_kept("optional arguments", &new.join("\n"), &released);
    }
    let settings = text_of(programs::settings());
    previous.assert_kept("settings.txt", &previous.read("settings.txt"), &settings);
}

/// Whether the line names a program or a subcommand.
fn is_command(line: &str) -> bool {
    line.split(' ')
        .all(|word| word.starts_with(char::is_alphabetic))
}

/// The manual's tests hold today's list to the code.
#[test]
fn every_released_metric_is_still_listed() {
    let (previous, file) = (previous(), "metrics-list.txt");
    let listed = |list: String| text_of(services::listed_metrics(&list));
    let now = listed(read(&project_root().join("deploy/monitoring/metrics.txt")));
    let released = listed(previous.read(file));
    assert!(released.contains("[Broker] chronik_broker_copied_bytes counter\n"));
    previous.assert_kept(file, &released, &now);
}

/// Services of the previous release work with today's, as long as no field or call has changed its meaning.
#[test]
fn released_contracts_are_kept() {
    let [released, now] = [PREVIOUS.folder(), project_root()]
        .map(|root| text_of(contracts::lines(&root.join("proto/chronik"))));
    previous().assert_kept("proto", &released, &now);
}

/// The cluster runs on the previous release's data, and has served all of it once. Writes a record to `plain`.
pub(super) fn assert_served(cluster: &Cluster) {
    let previous = previous();
    // Some metrics appear at their first use, and those of the tier with its first check.
    content::write(cluster, "plain", 0, "k\tv\n", &[]);
    let metrics = previous.read("metrics.txt");
    wait_quietly_for("all released metrics", DEADLINE, || {
        previous.compare(
            "metrics.txt",
            &metrics,
            &text_of(services::metrics(cluster)),
        )
    });
    assert_rest_kept(&previous, &cluster.rest(), &["rest-api.txt"]);
    let gateway = Rest::at_url(&cluster.console_url());
    assert_rest_kept(
        &previous,
        &gateway,
        &["rest-api.txt", "gateway-rest-api.txt"],
    );

    let now = services::kafka_apis(cluster);
    for line in previous.read("kafka-apis.txt").lines() {
        let numbers: Vec<i16> = line
            .split(' ')
            .map(|n| n.parse().expect("a number"))
            .collect();
        let [key, lowest, highest] = numbers[..] else {
            panic!("{line}");
        };
        let is_kept = |api: &(i16, i16, i16)| api.0 == key && api.1 <= lowest && api.2 >= highest;
        assert!(
            now.iter().any(is_kept),
            "API {key}, versions {lowest} to {highest}: {now:?}"
        );
    }
}

fn assert_rest_kept(previous: &ReleasedInterfaces, rest: &Rest, descriptions: &[&str]) {
    const RESPONSES: &str = "rest-answers.txt";
    let described = text_of(services::rest_api(rest));
    for file in descriptions {
        previous.assert_kept(file, &previous.read(file), &described);
    }
    let released = previous.read(RESPONSES);
    let kept = released
        .lines()
        .filter(|line| !previous.is_removed(RESPONSES, line));
    let mut routes = Vec::from_iter(kept.filter_map(|line| line.split(' ').nth(1)));
    routes.dedup();
    // Rates appear with the second sample.
    wait_quietly_for("all released fields of responses", DEADLINE, || {
        let responses = text_of(services::rest_response_shapes(rest, &routes));
        previous.compare(RESPONSES, &released, &responses)
    });
}
