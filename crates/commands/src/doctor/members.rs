//! Checks the disks, clocks and limits of brokers and gateways, by the leading controller's sample.

use chronik_rest_types::{ProcessUsage, Stats};

use super::{Finding, FindingStatus, ServiceCheckRules, limits};

pub fn check_member_resources(stats: &Stats, rules: ServiceCheckRules) -> Vec<Finding> {
    let mut findings = Vec::new();
    for broker in &stats.brokers {
        let name = format!("broker {}", broker.broker_id);
        findings.extend(check_process(&name, &broker.process, stats.sampled_at_ms));
        if broker.process.is_some() {
            findings.push(
                broker
                    .disk
                    .as_ref()
                    .map_or(not_measured_finding("disk", &name), |disk| {
                        limits::check_disk(&name, disk)
                    }),
            );
            findings.extend(
                broker
                    .wal_disk
                    .map(|disk| limits::check_wal_disk(&name, &disk)),
            );
            let (data, wal) = (broker.file_system.as_ref(), broker.wal_file_system.as_ref());
            findings.push(
                data.map_or(not_measured_finding("file-system", &name), |found| {
                    limits::check_file_system(&name, found, rules)
                }),
            );
            findings.extend(
                wal.map(|found| limits::check_file_system(&format!("WAL of {name}"), found, rules)),
            );
            findings.push(
                broker
                    .fsync_ms
                    .map_or(not_measured_finding("fsync", &name), |millis| {
                        limits::check_fsync_latency(&name, millis)
                    }),
            );
        }
    }
    for gateway in &stats.gateways {
        findings.extend(check_process(
            &format!("gateway {}", gateway.gateway_id),
            &gateway.process,
            stats.sampled_at_ms,
        ));
    }
    findings
}

fn check_process(name: &str, process: &Option<ProcessUsage>, now_ms: i64) -> Vec<Finding> {
    let Some(process) = process else {
        let advice = "It is down, unreachable, or has just started. `chronik doctor --data-dir` on its machine \
            checks the disk, the clock and the limits.";
        return vec![Finding::new(
            "sample",
            name,
            FindingStatus::Unknown,
            "has reported no figures".to_owned(),
            advice,
        )];
    };
    let clock = process
        .clock_offset_ms
        .zip(process.round_trip_ms)
        .map(|(offset, trip)| limits::check_clock_offset(name, offset, trip));
    let files = process
        .open_files_max
        .map(|limit| limits::check_open_files(name, process.open_files, limit));
    let mut findings = vec![
        clock.unwrap_or(not_measured_finding("clock", name)),
        files.unwrap_or(not_measured_finding("open-files", name)),
    ];
    findings.extend(
        process
            .certificate_expiry_ms
            .map(|expiry| limits::check_certificate_expiry(name, expiry, now_ms)),
    );
    findings
}

fn not_measured_finding(check: &'static str, name: &str) -> Finding {
    let advice = "Try again later, or run `chronik doctor --data-dir` on its machine.";
    Finding::new(
        check,
        name,
        FindingStatus::Unknown,
        "not measured yet".to_owned(),
        advice,
    )
}
