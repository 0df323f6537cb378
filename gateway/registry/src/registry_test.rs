//! Runs changes against a log in memory. After each one, the compacted log must give the same state.

mod import_test;
mod record_test;
mod version_test;

use std::collections::BTreeMap;

use chronik_schemas::SchemaRef;
use chronik_types::schema_subject::subject_context;
use serde_json::json;

use crate::changes::deletion::{delete_subject, delete_version};
use crate::changes::registration::SchemaRegistration;
use crate::changes::settings::{set_config, set_mode};
use crate::changes::{ChangeContext, RegistryChange};
use crate::error::Result;
use crate::ids::SchemasTopicHistory;
use crate::record::{RegistryRecord, RegistryRecordKey};
use crate::schema::{SchemaContent, SchemaReference, SchemaType};
use crate::settings::{CompatibilityLevel, RegistryMode, SubjectConfig};
use crate::state::VersionSelector::{Latest, Number};
use crate::state::{DeletedFilter, RegistryState, ReusedSchemaId};

/// 1,000 seconds into 2026.
const NOW_MS: i64 = 1_767_226_600_000;

/// Keys and values by offset.
type Log = BTreeMap<i64, (Vec<u8>, Option<Vec<u8>>)>;

#[derive(Clone)]
struct Registry {
    log: Log,
    history: SchemasTopicHistory,
    may_have_lost_ids: bool,
    now_ms: i64,
}

impl Registry {
    fn new() -> Self {
        Self {
            log: Log::new(),
            history: SchemasTopicHistory::default(),
            may_have_lost_ids: false,
            now_ms: NOW_MS,
        }
    }

    fn state(&self) -> RegistryState {
        load(&self.log)
    }

    /// Keeps the last record of each key, and no tombstone.
    fn compacted(&self) -> Log {
        let last = BTreeMap::from_iter(self.log.iter().map(|(at, (key, _))| (key, *at)));
        let mut kept = self.log.clone();
        kept.retain(|at, (key, value)| last[&*key] == *at && value.is_some());
        kept
    }

    fn write(&mut self, records: Vec<(Vec<u8>, Option<Vec<u8>>)>) {
        let end = self.log.last_key_value().map_or(0, |(last, _)| last + 1);
        self.log.extend((end..).zip(records));
    }

    /// An error is its code.
    fn change<T>(
        &mut self,
        decide: impl Fn(&ChangeContext<'_>) -> Result<RegistryChange<T>>,
    ) -> Result<T, u32> {
        let state = self.state();
        let basis = ChangeContext {
            state: &state,
            history: &self.history,
            may_have_lost_ids: self.may_have_lost_ids,
            now_ms: self.now_ms,
        };
        let decision = decide(&basis).map_err(|error| error.code())?;
        self.write(state.encode_records(&decision.records));
        assert_eq!(listing(&self.state()), listing(&load(&self.compacted())));
        Ok(decision.result)
    }

    /// Returns the id and the version.
    fn submit(&mut self, registration: &SchemaRegistration) -> Result<(u32, u32), u32> {
        let registered = self
            .change(|basis| registration.plan_change(basis))?
            .version;
        Ok((registered.schema.id, registered.version))
    }

    fn register(&mut self, subject: &str, text: &str) -> Result<(u32, u32), u32> {
        self.submit(&registration(subject, text))
    }

    fn import(
        &mut self,
        subject: &str,
        text: &str,
        id: u32,
        version: u32,
    ) -> Result<(u32, u32), u32> {
        self.submit(&SchemaRegistration {
            id: Some(id),
            version: Some(version),
            ..registration(subject, text)
        })
    }

    fn delete(&mut self, subject: &str, is_permanent: bool) -> Result<Vec<u32>, u32> {
        self.change(|basis| delete_subject(basis, &subject.into(), is_permanent))
    }

    fn set_level(&mut self, level: CompatibilityLevel) {
        let config = SubjectConfig {
            compatibility_level: Some(level),
            normalize: None,
        };
        self.change(|basis| set_config(basis.state, &None, config))
            .unwrap();
    }

    fn set_mode(&mut self, mode: RegistryMode, force: bool) -> Result<(), u32> {
        self.change(|basis| set_mode(basis, &None, mode, force))
    }

    fn append(&mut self, key: &str, value: &serde_json::Value) {
        self.write(vec![(key.into(), Some(value.to_string().into()))]);
    }
}

fn load(log: &Log) -> RegistryState {
    let mut state = RegistryState::default();
    for (offset, (key, value)) in log {
        if let Some(record) = RegistryRecord::decode(*offset, key, value.as_deref()).unwrap() {
            state.apply(key, record).unwrap();
        }
    }
    state
}

fn listing(state: &RegistryState) -> String {
    let versions = state.versions_in_scope(&None);
    let versions = versions.map(|one| (one.subject, one.version, one.schema.id, one.is_deleted));
    format!("{:?} {}", Vec::from_iter(versions), state.highest_id)
}

fn registration(subject: &str, text: &str) -> SchemaRegistration {
    SchemaRegistration {
        subject: subject.into(),
        content: SchemaContent {
            text: text.to_owned(),
            context: subject_context(subject).into(),
            ..SchemaContent::default()
        },
        ..SchemaRegistration::default()
    }
}

/// An Avro record with these fields. One that ends in `?` has a default.
fn record(fields: &[&str]) -> String {
    let field = |name: &&str| match name.strip_suffix('?') {
        Some(name) => json!({"name": name, "type": "int", "default": 0}),
        None => json!({"name": name, "type": "int"}),
    };
    let fields = Vec::from_iter(fields.iter().map(field));
    json!({"type": "record", "name": "R", "fields": fields}).to_string()
}

fn referring(subject: &str, text: &str, name: &str, to: &str) -> SchemaRegistration {
    let mut registration = registration(subject, text);
    registration.content.references = vec![SchemaReference {
        name: name.to_owned(),
        subject: to.into(),
        version: 1,
    }];
    registration
}
