//! `docs/kafka-api.md`: each API that gateways serve, with its versions and what differs from Apache Kafka.

use chronik_gateway::Api;

use super::{check_generated, item};

const INTRODUCTION: &str = "\
# Kafka APIs

The APIs of the Kafka protocol that gateways serve, with their versions, and what differs from Apache Kafka. Made from
the code: do not edit.

Version ranges are those of Apache Kafka 4.4. An API without a remark behaves as there.
[Rights](#rights) lists what each API needs where ACLs are enforced.
[Compatibility](compatibility.md) says how this is checked, and where the smaller differences are listed.

";

const RIGHTS: &str = "
## Rights

What [ACLs](rights.md) have to allow. A request needs each right of its API, unless a remark says otherwise. An API
that is not listed needs none. Lists of all topics, groups or transactional ids leave out those that are denied.

| API | Operation | Resource | Remark |
| --- | --- | --- | --- |
";

const MISSING: &str = "
## Not served

Clients see in ApiVersions that these are missing. A request for one of them closes the connection.

";

/// APIs of Apache Kafka for clients, by purpose. Those that gateways serve are left out of the page.
const PURPOSES: [(&str, &[&str]); 8] = [
    (
        "Authentication",
        &[
            "SaslHandshake",
            "SaslAuthenticate",
            "DescribeUserScramCredentials",
            "AlterUserScramCredentials",
            "CreateDelegationToken",
            "RenewDelegationToken",
            "ExpireDelegationToken",
            "DescribeDelegationToken",
        ],
    ),
    ("Quotas", &["DescribeClientQuotas", "AlterClientQuotas"]),
    (
        "Transactions",
        &[
            "AddPartitionsToTxn",
            "AddOffsetsToTxn",
            "EndTxn",
            "TxnOffsetCommit",
            "WriteTxnMarkers",
            "DescribeProducers",
            "DescribeTransactions",
            "ListTransactions",
        ],
    ),
    (
        "The new consumer group protocol (KIP-848)",
        &["ConsumerGroupHeartbeat", "ConsumerGroupDescribe"],
    ),
    (
        "Share groups",
        &[
            "ShareGroupHeartbeat",
            "ShareGroupDescribe",
            "ShareFetch",
            "ShareAcknowledge",
            "DescribeShareGroupOffsets",
            "AlterShareGroupOffsets",
            "DeleteShareGroupOffsets",
        ],
    ),
    (
        "Streams groups",
        &["StreamsGroupHeartbeat", "StreamsGroupDescribe"],
    ),
    (
        "Metrics of clients",
        &["GetTelemetrySubscriptions", "PushTelemetry"],
    ),
    ("Administration", &["UpdateFeatures", "AlterReplicaLogDirs"]),
];

fn describe(api: Api) -> String {
    let (oldest, newest) = api.versions();
    let versions = match oldest == newest {
        true => format!("version {oldest}"),
        false => format!("versions {oldest} to {newest}"),
    };
    let head = format!("**{}** (key {}), {versions}", api.name(), api.key());
    match api.difference() {
        "" => item(&head),
        difference => item(&format!("{head}: {difference}")),
    }
}

fn rights(api: Api) -> String {
    let rows = api
        .rights()
        .iter()
        .enumerate()
        .map(|(at, (right, remark))| {
            let name = if at == 0 { api.name() } else { "" };
            format!(
                "| {name} | {} | {} | {remark} |\n",
                right.operation, right.resource_type
            )
        });
    rows.collect()
}

#[test]
fn kafka_apis_are_listed() {
    let served: String = Api::ALL.iter().copied().map(describe).collect();
    let is_served = |name: &str| Api::ALL.iter().any(|api| api.name() == name);
    let missing = PURPOSES.map(|(purpose, names)| {
        let names = names.iter().copied().filter(|name| !is_served(name));
        match names.collect::<Vec<&str>>().join(", ") {
            names if names.is_empty() => String::new(),
            names => item(&format!("**{purpose}**: {names}")),
        }
    });
    let rights: String = Api::ALL.iter().copied().map(rights).collect();
    let text = format!(
        "{INTRODUCTION}{served}{RIGHTS}{rights}{MISSING}{}",
        missing.concat()
    );
    check_generated("docs/kafka-api.md", &text);
}
