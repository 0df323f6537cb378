//! Tests registrations that bring their own ids and versions.

use super::*;

#[test]
fn an_import_cannot_change_an_id_through_its_references() {
    let fixed = |size| json!({"type": "fixed", "name": "F", "size": size}).to_string();
    let mut whole = registration("whole", r#"["null","F"]"#);
    whole.content.references = vec![SchemaReference {
        name: "F".to_owned(),
        subject: "part".into(),
        version: 1,
    }];
    for (size, wanted) in [(1, Ok((2, 1))), (8, Err(42205))] {
        let (mut registry, mut whole) = (Registry::new(), whole.clone());
        registry.register("part", &fixed(1)).unwrap();
        assert_eq!(registry.submit(&whole), Ok((2, 1)));
        for (subject, is_permanent) in [
            ("whole", false),
            ("whole", true),
            ("part", false),
            ("part", true),
        ] {
            registry.delete(subject, is_permanent).unwrap();
        }
        registry.register("part", &fixed(size)).unwrap();
        registry.set_mode(RegistryMode::Import, true).unwrap();
        whole.id = Some(2);
        assert_eq!(registry.submit(&whole), wanted);
    }
}

#[test]
fn an_import_keeps_ids_and_texts_and_can_be_repeated() {
    let (mut registry, text) = (Registry::new(), "{ \"type\" : \"int\" }");
    assert_eq!(registry.import("s", text, 70, 3), Err(42205));
    registry.set_mode(RegistryMode::Import, false).unwrap();
    for _ in 0..2 {
        assert_eq!(registry.import("s", text, 70, 3), Ok((70, 3)));
    }
    assert_eq!(registry.import("s", r#""string""#, 71, 3), Err(42205));
    assert_eq!(registry.register("s", r#""long""#), Err(42205));
    assert_eq!(registry.import("t", text, 2_000_000_001, 1), Err(42205));
    registry.set_mode(RegistryMode::Readonly, false).unwrap();
    assert_eq!(registry.register("s", r#""int""#), Ok((70, 3)));
    assert_eq!(registry.register("s", r#""long""#), Err(42205));
    registry.set_mode(RegistryMode::Readwrite, false).unwrap();
    assert_eq!(registry.register("s", r#""long""#), Ok((100_071, 4)));
    let state = registry.state();
    assert_eq!(
        state.schema(SchemaRef::Id(70), "").unwrap().content.text,
        text
    );
}

#[test]
fn an_import_leaves_a_gap_and_takes_a_schema_that_cannot_be_parsed() {
    let mut registry = Registry::new();
    registry.set_mode(RegistryMode::Import, false).unwrap();
    let mut empty = registry.clone();
    empty.set_mode(RegistryMode::Readwrite, false).unwrap();
    assert_eq!(empty.register("s", r#""int""#), Ok((100_001, 1)));

    let broken = SchemaRegistration {
        id: Some(7),
        ..registration("s", r#""lost""#)
    };
    let imported = registry.change(|basis| broken.plan_change(basis)).unwrap();
    assert!(imported.warnings[0].contains("stored and served"));
    assert_eq!(registry.import("t", r#""int""#, 5, 1), Ok((5, 1)));
    registry.set_mode(RegistryMode::Readwrite, false).unwrap();
    let (sent, state) = (registration("s", r#""lost""#), registry.state());
    assert_eq!(
        sent.find_matching_version(&state, DeletedFilter::Hidden)
            .unwrap()
            .schema
            .id,
        7
    );
    assert_eq!(sent.find_registered(&state).unwrap().schema.id, 7);
    assert_eq!(registry.register("u", r#""long""#), Ok((100_008, 1)));
}

#[test]
fn no_import_changes_what_an_id_or_a_missing_reference_means() {
    let mut registry = Registry::new();
    assert_eq!(registry.register("other", r#""int""#), Ok((1, 1)));
    registry.set_mode(RegistryMode::Import, true).unwrap();
    registry.import(":.eu:s", r#""long""#, 1, 1).unwrap();
    let text = |registry: &Registry, subject| {
        Some(
            registry
                .state()
                .schema(SchemaRef::Id(1), subject)
                .ok()?
                .content
                .text
                .clone(),
        )
    };
    assert_eq!(text(&registry, "s").as_deref(), Some(r#""int""#));

    let mut dangling = SchemaRegistration {
        id: Some(9),
        ..registration("user", r#""Address""#)
    };
    dangling.content.references = vec![SchemaReference {
        name: "Address".to_owned(),
        subject: "address".into(),
        version: 1,
    }];
    registry.submit(&dangling).unwrap();
    registry.set_mode(RegistryMode::Readwrite, false).unwrap();
    assert_eq!(registry.register("address", r#""bytes""#), Ok((100_010, 2)));

    for is_permanent in [false, true] {
        registry.delete("other", is_permanent).unwrap();
    }
    assert_eq!([text(&registry, "s"), text(&registry, "")], [None, None]);
}
