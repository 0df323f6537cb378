//! Tests which ids and versions schemas get, and how they are compared, found and deleted.

use super::*;

#[test]
fn equal_schemas_share_one_id() {
    let mut registry = Registry::new();
    assert_eq!(registry.register("a", r#""string""#), Ok((1, 1)));
    let length = registry.log.len();
    assert_eq!(
        registry.register("a", r#"{ "type": "string" }"#),
        Ok((1, 1))
    );
    assert_eq!(registry.log.len(), length);
    assert_eq!(registry.register("b", r#""int""#), Ok((2, 1)));
    assert_eq!(registry.register("c", r#""string""#), Ok((1, 1)));
    assert_eq!(registry.register("d", "{"), Err(42201));
}

#[test]
fn each_level_compares_the_versions_that_it_names() {
    // Version 1 has no field, and version 2 an optional one.
    let cases = [
        (CompatibilityLevel::None, ["b"], true),
        (CompatibilityLevel::Backward, ["b"], false),
        (CompatibilityLevel::Backward, ["a"], true),
        (CompatibilityLevel::BackwardTransitive, ["a"], false),
        (CompatibilityLevel::Forward, ["b"], true),
        (CompatibilityLevel::Full, ["a"], true),
        (CompatibilityLevel::FullTransitive, ["a"], false),
        (CompatibilityLevel::FullTransitive, ["b?"], true),
    ];
    for (level, fields, is_accepted) in cases {
        let mut registry = Registry::new();
        registry.register("s", &record(&[])).unwrap();
        registry.register("s", &record(&["a?"])).unwrap();
        registry.set_level(level);
        let wanted = if is_accepted { Ok((3, 3)) } else { Err(409) };
        assert_eq!(
            registry.register("s", &record(&fields)),
            wanted,
            "{level:?}"
        );
    }
}

#[test]
fn a_deleted_id_is_never_given_to_another_schema() {
    let mut registry = Registry::new();
    registry.register("s", &record(&[])).unwrap();
    assert_eq!(registry.delete("s", true), Err(40405));
    assert_eq!(registry.delete("s", false), Ok(vec![1]));
    assert_eq!(registry.delete("s", false), Err(40404));
    assert!(registry.state().schema(SchemaRef::Id(1), "").is_ok());
    assert_eq!(registry.register("s", &record(&[])), Ok((1, 2)));
    let mut version = |wanted, is_permanent| {
        registry.change(|basis| delete_version(basis, &"s".into(), wanted, is_permanent))
    };
    assert_eq!(version(Number(2), true), Err(40407));
    assert_eq!(version(Latest, false), Ok(2));
    assert_eq!(version(Number(2), false), Err(40406));
    assert_eq!(registry.delete("s", true), Ok(vec![1, 2]));
    assert_eq!(registry.state().schema_count(), 0);

    registry.log = registry.compacted();
    assert_eq!(registry.register("s", r#""int""#), Ok((2, 1)));
    assert_eq!(registry.set_mode(RegistryMode::Import, false), Err(42205));
    registry.set_mode(RegistryMode::Import, true).unwrap();
    assert_eq!(registry.import("t", r#""long""#, 1, 1), Err(42205));
    assert_eq!(registry.import("t", r#""long""#, 2, 1), Err(42205));
}

#[test]
fn a_new_history_skips_the_ids_that_it_may_have_lost() {
    let mut backup = Registry::new();
    backup.register("a", r#""int""#).unwrap();
    let restored = |take_over_count: u32, seconds_later: i64| {
        let mut registry = backup.clone();
        registry.history = SchemasTopicHistory {
            name: "another".to_owned(),
            take_over_count,
        };
        registry.now_ms += 1000 * seconds_later;
        assert_eq!(registry.register("again", r#""int""#), Ok((1, 1)));
        registry.now_ms += 60_000;
        [r#""long""#, r#""bytes""#].map(|text| registry.register(text, text).unwrap().0)
    };
    assert_eq!(restored(0, 0), [100_002, 100_003]);
    assert_eq!(restored(0, 600), [100_602, 100_603]);
    // Restores of one backup stay apart even if the clock stands still or goes back.
    assert_eq!(restored(1, 0), [100_002, 100_003]);
    assert_eq!(restored(2, 0), [200_002, 200_003]);
    assert_eq!(restored(3, -600), [300_002, 300_003]);

    let mut empty = Registry::new();
    empty.may_have_lost_ids = true;
    assert_eq!(empty.register("a", r#""int""#), Ok((101_001, 1)));
}

#[test]
fn a_referenced_version_outlives_its_referrers() {
    let mut registry = Registry::new();
    registry.register("part", &record(&[])).unwrap();
    let mut whole = registration("whole", r#"["null", "R"]"#);
    assert_eq!(registry.submit(&whole), Err(42201));
    whole.content.references = vec![SchemaReference {
        name: "R".to_owned(),
        subject: "part".into(),
        version: -1,
    }];
    assert_eq!(registry.submit(&whole), Ok((2, 1)));
    assert_eq!(registry.delete("part", false), Err(42206));
    registry.delete("whole", false).unwrap();
    registry.delete("part", false).unwrap();
    assert_eq!(registry.delete("part", true), Err(42206));
    registry.delete("whole", true).unwrap();
    assert_eq!(registry.delete("part", true), Ok(vec![1]));
}

#[test]
fn one_text_in_two_types_has_two_guids() {
    let (mut registry, text) = (Registry::new(), r#"{"type":"string","x":1}"#);
    registry.register("avro", text).unwrap();
    for subject in ["json", "again"] {
        let mut json = registration(subject, text);
        json.content.schema_type = SchemaType::Json;
        assert_eq!(registry.submit(&json), Ok((2, 1)));
    }
    let state = registry.state();
    let guid = |id| state.schema(SchemaRef::Id(id), "").unwrap().guid;
    assert_ne!(guid(1), guid(2));
}

#[test]
fn a_schema_is_found_by_its_meaning() {
    let mut registry = Registry::new();
    let json = |text| {
        let mut registration = registration("order", text);
        registration.content.schema_type = SchemaType::Json;
        registration
    };
    assert_eq!(
        registry.submit(&json(r#"{"title":"O","type":"object"}"#)),
        Ok((1, 1))
    );
    assert_eq!(
        registry.submit(&json(r#"{"type":"object","title":"O"}"#)),
        Ok((1, 1))
    );
    assert_eq!(
        registry.submit(&json(r#"{"type":"object","title":"P"}"#)),
        Ok((2, 2))
    );

    let address =
        r#"{"type":"record","name":"a.Address","fields":[{"name":"city","type":"string"}]}"#;
    let user = |address: &str| {
        format!(
            r#"{{"type":"record","name":"a.User","fields":[{{"name":"home","type":{address}}}]}}"#
        )
    };
    registry.register("address", address).unwrap();
    registry.register("copy", address).unwrap();
    let with = |subject| referring("user", &user(r#""Address""#), "a.Address", subject);
    assert_eq!(registry.submit(&with("address")), Ok((4, 1)));
    assert_eq!(registry.register("user", &user(address)), Ok((4, 1)));
    let state = registry.state();
    let found = |request: SchemaRegistration| {
        request
            .find_matching_version(&state, DeletedFilter::Hidden)
            .ok()
            .map(|one| one.version)
    };
    assert_eq!(found(with("copy")), Some(1));
    assert_eq!(
        found(registration(
            "user",
            &user(&address.replace("city", "town"))
        )),
        None
    );
    assert_eq!(registry.submit(&with("copy")), Ok((5, 2)));
}

#[test]
fn each_context_has_its_own_ids_references_and_settings() {
    let mut registry = Registry::new();
    let fixed = |size| json!({"type": "fixed", "name": "F", "size": size}).to_string();
    registry.set_mode(RegistryMode::Import, false).unwrap();
    for (subject, size) in [("part", 1), (":.eu:part", 2), (":.us:other", 3)] {
        assert_eq!(registry.import(subject, &fixed(size), 1, 1), Ok((1, 1)));
    }
    registry.set_mode(RegistryMode::Readwrite, false).unwrap();
    for (subject, to, id, size) in [
        (":.eu:whole", "part", 100_002, 2),
        ("whole", "part", 100_003, 1),
        (":.us:whole", ":.:part", 100_004, 1),
    ] {
        assert_eq!(
            registry.submit(&referring(subject, r#"["F"]"#, "F", to)),
            Ok((id, 1))
        );
        let state = registry.state();
        let guid = state.schema(SchemaRef::Id(id), "").unwrap().guid;
        let found = state.schema(SchemaRef::Guid(guid), "").unwrap();
        assert_eq!(
            state
                .source_with_references(&found.content)
                .unwrap()
                .references[0]
                .1,
            fixed(size)
        );
    }
    let state = registry.state();
    assert_eq!(Vec::from_iter(state.contexts()), ["", "eu", "us"]);
    for (subject, size) in [
        ("", 1),
        ("part", 1),
        ("lost", 1),
        (":.eu:", 2),
        ("other", 1),
        (":.us:other", 3),
    ] {
        let found = state.schema(SchemaRef::Id(1), subject).unwrap();
        assert_eq!(found.content.text, fixed(size), "{subject}");
    }
    assert!(state.schema(SchemaRef::Id(1), ":.asia:part").is_err());
    assert_eq!(registry.delete(":.eu:part", false), Err(42206));

    let eu = Some(":.eu:".into());
    registry
        .change(|basis| set_mode(basis, &eu, RegistryMode::Readonly, false))
        .unwrap();
    assert_eq!(registry.register(":.eu:new", r#""int""#), Err(42205));
    registry.delete(":.us:other", false).unwrap();
    registry.delete(":.us:other", true).unwrap();
    registry.set_mode(RegistryMode::Import, true).unwrap();
    assert_eq!(registry.import(":.us:other", &fixed(1), 1, 1), Err(42205));
    assert_eq!(registry.import(":.asia:other", &fixed(1), 1, 1), Ok((1, 1)));
}

#[test]
fn a_new_version_keeps_the_rules_of_the_last() {
    let (mut registry, mut first) = (Registry::new(), registration("s", &record(&[])));
    first.content.rule_set = Some(Box::new(json!({"domainRules": [{"name": "encrypt"}]})));
    registry.submit(&first).unwrap();
    assert_eq!(registry.register("s", &record(&[])), Ok((1, 1)));
    assert_eq!(registry.register("s", &record(&["a?"])), Ok((2, 2)));
    let latest = registry
        .state()
        .version("s", Latest, DeletedFilter::Hidden)
        .unwrap();
    assert_eq!(latest.schema.content.rule_set, first.content.rule_set);
}
