//! `chronik apply` and `chronik export`: the topics, ACLs, quotas and schemas of a cluster in one file.
//!
//! Invariants: the whole plan is shown before the first change. What the file does not name stays as it is, so only an
//! entry that says so deletes.

mod acls;
mod levels;
mod place;
mod plan;
mod quotas;
mod schemas;
mod topics;

use std::collections::BTreeMap;
use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, ensure};
use clap::Args;
use serde::{Deserialize, Serialize};
use serde_json::json;

use self::place::Place;
use self::plan::{Cluster, Step};
use super::client;
use super::schema::client::{Registry, RegistryError};
use crate::access::{Access, OutputFormat};
use crate::confirm::Consent;
use crate::output::{self, counted};
use crate::rest::to_json;
use crate::text_file;

#[derive(Args)]
pub struct Apply {
    /// The TOML file, or - for standard input. `chronik export` prints one.
    file: PathBuf,
    /// Only show the plan.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    access: Access,
}

#[derive(Args)]
pub struct Export {
    /// Leave out the schemas, for a cluster whose gateways have no REST port.
    #[arg(long)]
    skip_schemas: bool,
    #[command(flatten)]
    access: Access,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ClusterFile {
    #[serde(skip_serializing_if = "is_default")]
    topics: BTreeMap<String, topics::TopicEntry>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    acls: Vec<acls::AclEntry>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    quotas: Vec<quotas::QuotaEntry>,
    /// Levels by subject.
    #[serde(skip_serializing_if = "is_default")]
    compatibility: levels::Levels,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    schemas: Vec<schemas::SchemaEntry>,
}

impl Apply {
    pub async fn run(self) -> anyhow::Result<()> {
        let (file, place) = ClusterFile::read(&self.file)?;
        let needs_registry = !file.schemas.is_empty() || !file.compatibility.is_empty();
        let cluster = Cluster {
            rest: client(&self.access)?,
            registry: match needs_registry {
                true => Some(Registry::built_in(&self.access).await?),
                false => None,
            },
        };
        let folder = self.file.parent().unwrap_or(Path::new(""));
        let steps = file
            .plan(&cluster, folder, &place)
            .await
            .context("nothing was changed")?;
        let lines = Vec::from_iter(steps.iter().map(|step| output::escaped(&step.text)));
        let is_json = self.access.output == OutputFormat::Json;
        for line in &lines {
            if is_json {
                output::note(line);
            } else {
                output::print_line(line)?;
            }
        }
        let is_applied = !self.dry_run && !steps.is_empty();
        if is_applied {
            if steps.iter().any(|step| step.deletes) {
                self.consent
                    .require("This plan can delete records or rules. Continue?")?;
            } else {
                self.consent.ask_on_terminal("Continue?")?;
            }
            cluster.carry_out(&steps).await?;
            if !file.acls.is_empty() {
                super::acl::warn_unless_enforced(&cluster.rest).await;
            }
        }
        if is_json {
            return output::print_json(&json!({"changes": lines, "applied": is_applied}));
        }
        output::print_line(&match (counted(steps.len(), "change"), is_applied) {
            (changes, true) => format!("made {changes}"),
            _ if steps.is_empty() => "nothing to change".to_owned(),
            (changes, false) => format!("would make {changes}"),
        })
    }
}

impl Export {
    pub async fn run(self) -> anyhow::Result<()> {
        let rest = client(&self.access)?;
        let mut file = ClusterFile {
            topics: topics::export(&rest)
                .await
                .context("cannot read the topics")?,
            acls: acls::export(&rest).await.context("cannot read the ACLs")?,
            quotas: quotas::export(&rest)
                .await
                .context("cannot read the quotas")?,
            ..ClusterFile::default()
        };
        if !self.skip_schemas {
            const FAILED: &str = "cannot read the schemas (--skip-schemas leaves them out)";
            let registry = Registry::built_in(&self.access).await.context(FAILED)?;
            match schemas::export(&registry).await {
                Err(off @ RegistryError::TurnedOff) => {
                    ensure!(
                        !topics::has_registry_store(&rest).await.context(FAILED)?,
                        "{FAILED}: the cluster stores schemas, but {off}"
                    );
                    output::note(&format!("warning: the export has no schemas: {off}"));
                }
                exported => (file.schemas, file.compatibility) = exported.context(FAILED)?,
            }
        }
        match self.access.output {
            OutputFormat::Json => output::print_json(&to_json(&file)),
            OutputFormat::Table if std::io::stdout().is_terminal() => {
                let text = toml::to_string(&file)?;
                output::print(&String::from_iter(
                    text.lines().map(|line| output::escaped(line) + "\n"),
                ))
            }
            OutputFormat::Table => output::print(&toml::to_string(&file)?),
        }
    }
}

impl ClusterFile {
    fn read(path: &Path) -> anyhow::Result<(Self, Place)> {
        let mut text = text_file::read(path)?;
        if !text.contains('\n') {
            text = text.replace('\r', "\n");
        }
        // Otherwise a schema within the file would differ by the editor that has saved it.
        let text = text.replace("\r\n", "\n");
        if text.trim().is_empty() {
            output::note(&format!("warning: {} is empty", path.display()));
        }
        let read = || Ok((toml::from_str(&text)?, Place::of_file(&text)?));
        read().map_err(|error: toml::de::Error| {
            // TOML reads [topics.shop.orders] as a field of the topic shop.
            let is_of_topic = error.message().contains("`replication-factor`");
            let advice = if is_of_topic {
                "a topic's name needs quotes if it has dots"
            } else {
                ""
            };
            anyhow!("cannot read {}: {error}{advice}", path.display())
        })
    }

    async fn plan(
        &self,
        cluster: &Cluster,
        folder: &Path,
        file: &Place,
    ) -> anyhow::Result<Vec<Step>> {
        let (rest, levels, mut steps) = (&cluster.rest, &self.compatibility, Vec::new());
        // A topic that validates its records needs its schemas first.
        if let Some(registry) = &cluster.registry {
            steps.extend(levels::plan(registry, levels, file.field("compatibility")).await?);
            let list = file.field("schemas");
            steps.extend(schemas::plan(registry, &self.schemas, list, levels, folder).await?);
        }
        for (name, topic) in &self.topics {
            let planned = topic
                .plan(rest, name, file.field("topics").field(name))
                .await;
            steps.extend(planned.with_context(|| format!("topic '{name}'"))?);
        }
        steps.extend(acls::plan(rest, &self.acls, file.field("acls")).await?);
        steps.extend(quotas::plan(rest, &self.quotas, file.field("quotas")).await?);
        Ok(steps)
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
