//! Requests that change and describe quotas.

use k::alter_client_quotas_request::{EntityData, EntryData, OpData};
use k::describe_client_quotas_request::ComponentData;

use super::*;

const EXACT: i8 = 0;
const DEFAULT: i8 = 1;
const SPECIFIED: i8 = 2;

/// Entity type, match type, match.
type Component<'a> = (&'a str, i8, Option<&'a str>);

#[tokio::test]
async fn a_valid_filter_finds_no_quotas_and_others_get_kafkas_errors() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.client(0).await;
    let (valid, invalid) = (ErrorCode::None, ErrorCode::InvalidRequest);
    let cases: [(&[Component], ErrorCode); 11] = [
        (&[], valid),
        (
            &[("user", SPECIFIED, None), ("client-id", EXACT, Some("c"))],
            valid,
        ),
        (&[("ip", DEFAULT, None)], valid),
        (&[("", EXACT, Some("u"))], invalid),
        (
            &[("user", DEFAULT, None), ("user", SPECIFIED, None)],
            invalid,
        ),
        (
            &[("group", EXACT, Some("g"))],
            ErrorCode::UnsupportedVersion,
        ),
        (&[("user", EXACT, None)], invalid),
        (&[("user", DEFAULT, Some("u"))], invalid),
        (&[("user", SPECIFIED, Some("u"))], invalid),
        (&[("user", 3, None)], invalid),
        (
            &[("ip", EXACT, Some("127.0.0.1")), ("user", DEFAULT, None)],
            invalid,
        ),
    ];
    for version in 0..=1 {
        for (filter, expected) in cases {
            let response = client.call(&describe(filter, true), version).await;
            assert_eq!(response.error_code, expected.code(), "{filter:?}");
            let entries = response.entries.map(|entries| entries.len());
            assert_eq!(entries, (!expected.is_error()).then_some(0), "{filter:?}");
        }
    }
}

/// Entity type and name.
type Part<'a> = (&'a str, Option<&'a str>);

pub fn alteration(entity: &[Part], values: &[(&str, Option<f64>)]) -> EntryData {
    let parts = entity.iter().map(|(entity_type, name)| {
        message!(EntityData {
            entity_type: (*entity_type).into(),
            entity_name: name.map(Into::into)
        })
    });
    let ops = values.iter().map(|(key, value)| {
        message!(OpData {
            key: (*key).into(),
            value: value.unwrap_or_default(),
            remove: value.is_none()
        })
    });
    message!(EntryData {
        entity: parts.collect(),
        ops: ops.collect()
    })
}

pub fn alter(entries: Vec<EntryData>) -> k::AlterClientQuotasRequest {
    message!(k::AlterClientQuotasRequest { entries: entries })
}

fn describe(filter: &[Component], strict: bool) -> k::DescribeClientQuotasRequest {
    let components = filter.iter().map(|(entity_type, match_type, name)| {
        message!(ComponentData {
            entity_type: (*entity_type).into(),
            match_type: *match_type,
            match_: name.map(Into::into)
        })
    });
    message!(k::DescribeClientQuotasRequest {
        components: components.collect(),
        strict: strict
    })
}

#[tokio::test]
async fn valid_entries_are_stored_and_filters_find_them() {
    let rate = |value| ("producer_byte_rate", Some(value));
    let billing = ("user", Some("billing"));
    let mut request = alter(vec![
        alteration(&[billing], &[rate(1.0)]),
        alteration(&[billing, ("client-id", None)], &[rate(2.0)]),
        alteration(&[("user", None)], &[rate(3.0)]),
        alteration(&[("client-id", Some("app"))], &[rate(4.0)]),
        alteration(&[("user", Some("no number"))], &[rate(f64::NAN)]),
        alteration(&[("user", Some("key twice"))], &[rate(5.0), rate(6.0)]),
        alteration(&[("user", Some("twice"))], &[rate(7.0)]),
        alteration(&[("user", Some("twice"))], &[rate(8.0)]),
    ]);
    let cases: [(&[Component], bool, &[u32]); 6] = [
        (&[], false, &[1, 2, 3, 4]),
        (&[], true, &[]),
        (&[("user", EXACT, Some("billing"))], false, &[1, 2]),
        (&[("user", EXACT, Some("billing"))], true, &[1]),
        (&[("user", SPECIFIED, None)], true, &[1, 3]),
        (&[("client-id", DEFAULT, None)], false, &[2]),
    ];
    let cluster = Cluster::start(1).await;
    let mut client = cluster.client(0).await;
    for (version, validate_only) in [(1, true), (0, false), (1, false)] {
        request.validate_only = validate_only;
        let entries = client.call(&request, version).await.entries;
        assert_eq!(
            Vec::from_iter(entries.iter().map(|entry| entry.error_code)),
            [0, 0, 0, 0, 42, 42, 42]
        );
        for (filter, strict, expected) in cases {
            let entries = client
                .call(&describe(filter, strict), version)
                .await
                .entries
                .unwrap();
            let mut found =
                Vec::from_iter(entries.iter().map(|entry| entry.values[0].value as u32));
            found.sort_unstable();
            assert_eq!(
                found,
                if validate_only { &[] } else { expected },
                "{filter:?} {strict}"
            );
        }
    }
}
