//! Tests the records of the schemas topic, also those that other registries have written.

use super::*;

#[test]
fn keys_are_those_of_confluent() {
    let text = |key: RegistryRecordKey| String::from_utf8(key.encode()).unwrap();
    assert_eq!(
        text(RegistryRecordKey::Schema("a\"b".into(), 2)),
        r#"{"keytype":"SCHEMA","subject":"a\"b","version":2,"magic":1}"#
    );
    assert_eq!(
        text(RegistryRecordKey::Config(None)),
        r#"{"keytype":"CONFIG","subject":null,"magic":0}"#
    );
}

#[test]
fn versions_that_another_registry_has_cleared_stay_removed() {
    let mut registry = Registry::new();
    registry.register("s", r#""int""#).unwrap();
    registry.register("s", r#""long""#).unwrap();
    registry.delete("s", false).unwrap();
    registry.append(
        r#"{"keytype":"CLEAR_SUBJECT","subject":"s","magic":0}"#,
        &json!({}),
    );
    assert_eq!(registry.register("s", r#""bytes""#), Ok((3, 1)));
    assert_eq!(registry.delete("s", false), Ok(vec![1]));
}

#[test]
fn the_records_of_other_registries_are_read_and_can_be_deleted() {
    let mut registry = Registry::new();
    let value = |id, text| json!({"subject": "s", "version": 1, "id": id, "schema": text, "metadata": null});
    let key = |seq| {
        format!(
            r#"{{"keytype":"SCHEMA","subject":"s","version":1,"magic":1,"seq":{seq},"node":0}}"#
        )
    };
    registry.append(&key(0), &value(7, r#""int""#));
    // The loser of a race.
    registry.append(
        &key(0).replace("\"node\":0", "\"node\":1"),
        &value(7, r#""long""#),
    );
    assert_eq!(registry.register("s", r#""int""#), Ok((7, 1)));
    assert_eq!(registry.register("t", r#""long""#), Ok((101_008, 1)));
    registry.delete("s", false).unwrap();
    registry.delete("s", true).unwrap();
    assert!(
        !registry
            .compacted()
            .values()
            .any(|(bytes, _)| *bytes == key(0).as_bytes())
    );
}

#[test]
fn unusable_records_name_their_cause() {
    let cause = |key: &str, value: &str| {
        let decoded = RegistryRecord::decode(0, key.as_bytes(), Some(value.as_bytes()));
        decoded.unwrap_err().to_string()
    };
    assert!(cause("", "").contains("not in the registry's format"));
    assert!(cause(r#"{"keytype":"TAG"}"#, "{}").contains("\"TAG\" is unknown"));
    assert!(cause(r#"{"keytype":"SCHEMA","subject":"s"}"#, "{}").contains("lacks"));

    let mut state = RegistryState::default();
    let applied = ["a", "b"].map(|subject| {
        let key = RegistryRecordKey::Schema(subject.into(), 1).encode();
        let value = json!({"id": 5, "schema": subject}).to_string();
        let record = RegistryRecord::decode(0, &key, Some(value.as_bytes())).unwrap();
        state.apply(&key, record.unwrap())
    });
    assert_eq!(applied, [Ok(()), Err(ReusedSchemaId(5))]);
}
