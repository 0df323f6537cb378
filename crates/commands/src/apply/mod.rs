//! `chronik apply` and `chronik export`: the topics, configs, ACLs, quotas and schemas of a cluster in one file.
//!
//! Invariants: the whole plan is shown before the first change. What the file does not name stays as it is, so only an
//! entry that says so deletes.

mod acls;
mod compatibility;
mod configs;
mod defaults;
mod groups;
mod location;
mod plan;
mod quotas;
mod schemas;
mod topics;

use std::collections::BTreeMap;
use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, ensure};
use chronik_rest_types::Brokers;
use clap::Args;
use serde::{Deserialize, Serialize};
use serde_json::json;

use self::location::TomlLocation;
use self::plan::{ApplyPlan, TargetCluster};
use crate::access::{AccessFlags, OutputFormat};
use crate::confirm::ConfirmFlag;
use crate::output::{self, count_with_noun};
use crate::request::rest_client;
use crate::rest::to_json;
use crate::schema::client::{RegistryError, RegistryRestClient};
use crate::{progress, text_file};

#[derive(Args)]
pub struct ApplyArgs {
    /// The TOML file, or - for standard input. `chronik export` prints one.
    #[arg(required_unless_present = "filename")]
    file: Option<PathBuf>,
    /// The same as FILE.
    #[arg(long, short, value_name = "FILE", conflicts_with = "file")]
    filename: Option<PathBuf>,
    /// Only show the plan.
    #[arg(long)]
    dry_run: bool,
    /// Give a new topic fewer replicas than the file says if the cluster has too few brokers.
    #[arg(long)]
    fit_brokers: bool,
    #[command(flatten)]
    consent: ConfirmFlag,
    #[command(flatten)]
    access: AccessFlags,
}

#[derive(Args)]
pub struct ExportArgs {
    /// Leave out the schemas, for a cluster whose gateways have no REST port.
    #[arg(long)]
    skip_schemas: bool,
    #[command(flatten)]
    access: AccessFlags,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ClusterFile {
    #[serde(skip_serializing_if = "is_default")]
    defaults: defaults::DefaultsEntry,
    #[serde(skip_serializing_if = "is_default")]
    topics: BTreeMap<String, topics::TopicEntry>,
    #[serde(skip_serializing_if = "is_default")]
    groups: BTreeMap<String, groups::GroupEntry>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    acls: Vec<acls::AclEntry>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    quotas: Vec<quotas::QuotaEntry>,
    /// Levels by subject.
    #[serde(skip_serializing_if = "is_default")]
    compatibility: compatibility::CompatibilityLevels,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    schemas: Vec<schemas::SchemaEntry>,
}

impl ApplyArgs {
    pub async fn run(self) -> anyhow::Result<()> {
        let path = self.file.as_ref().or(self.filename.as_ref());
        let path = path.expect("the parser requires one of them");
        let (file, location) = ClusterFile::read(path)?;
        let needs_registry = !file.schemas.is_empty() || !file.compatibility.is_empty();
        let rest = rest_client(&self.access)?;
        let cluster = TargetCluster {
            configs: match file.has_configs() {
                true => defaults::fetch_cluster_configs(&rest).await?,
                false => Default::default(),
            },
            rest,
            registry: match needs_registry {
                true => Some(RegistryRestClient::built_in(&self.access).await?),
                false => None,
            },
        };
        let folder = path.parent().unwrap_or(Path::new(""));
        let spinner = progress::spinner(&self.access, "comparing the cluster with the file");
        let planned = file
            .plan(&cluster, folder, &location, self.fit_brokers)
            .await;
        drop(spinner);
        let ApplyPlan {
            steps, warnings, ..
        } = planned.context("nothing was changed")?;
        let lines = Vec::from_iter(steps.iter().map(|step| output::escaped(&step.text)));
        let is_json = self.access.output == OutputFormat::Json;
        for line in &lines {
            if is_json {
                output::note(line);
            } else {
                output::print_line(line)?;
            }
        }
        output::warn(&warnings);
        let deletions = Vec::from_iter(steps.iter().zip(&lines).filter(|(step, _)| step.deletes));
        // Deletions are listed again, because among many other lines they would be overlooked.
        if !deletions.is_empty() && deletions.len() < lines.len() + warnings.len() {
            output::note(&format!(
                "{} of this plan can delete records or rules:",
                count_with_noun(deletions.len(), "step")
            ));
            for (_, line) in &deletions {
                output::note(&format!("  {line}"));
            }
        }
        let is_applied = !self.dry_run && !steps.is_empty();
        if is_applied {
            if !deletions.is_empty() {
                self.consent
                    .require_confirmation("This plan can delete records or rules. Continue?")?;
            } else if self.consent.will_prompt() {
                // Nothing is lost, but a person gets the time to read the plan.
                self.consent.require_confirmation("Continue?")?;
            }
            cluster.execute_steps(&steps).await?;
            if !file.acls.is_empty() {
                crate::acl::warn_unless_enforced(&cluster.rest).await;
            }
        }
        if is_json {
            return output::print_json(
                &json!({"changes": lines, "warnings": warnings, "applied": is_applied}),
            );
        }
        output::print_line(
            &match (count_with_noun(steps.len(), "change"), is_applied) {
                (changes, true) => format!("made {changes}"),
                _ if steps.is_empty() => "nothing to change".to_owned(),
                (changes, false) => format!("would make {changes}"),
            },
        )
    }
}

impl ExportArgs {
    pub async fn run(self) -> anyhow::Result<()> {
        let rest = rest_client(&self.access)?;
        let (set, mut warnings) = (defaults::fetch_cluster_configs(&rest).await?, Vec::new());
        let mut file = ClusterFile {
            defaults: defaults::DefaultsEntry::export(&set, &mut warnings),
            topics: topics::export(&rest, set.replication_factor)
                .await
                .context("cannot read the topics")?,
            groups: groups::export(set),
            acls: acls::export(&rest, &mut warnings)
                .await
                .context("cannot read the ACLs")?,
            quotas: quotas::export(&rest)
                .await
                .context("cannot read the quotas")?,
            ..ClusterFile::default()
        };
        if !self.skip_schemas {
            const FAILED: &str = "cannot read the schemas (--skip-schemas leaves them out)";
            let registry = RegistryRestClient::built_in(&self.access)
                .await
                .context(FAILED)?;
            match schemas::export(&registry, &mut warnings).await {
                Err(off @ RegistryError::TurnedOff) => {
                    ensure!(
                        !topics::cluster_has_registry_topic(&rest)
                            .await
                            .context(FAILED)?,
                        "{FAILED}: the cluster stores schemas, but {off}"
                    );
                    warnings.push(format!("the export has no schemas: {off}"));
                }
                exported => (file.schemas, file.compatibility) = exported.context(FAILED)?,
            }
        }
        output::warn(warnings);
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
    fn read(path: &Path) -> anyhow::Result<(Self, TomlLocation)> {
        let mut text = text_file::read(path)?;
        if !text.contains('\n') {
            text = text.replace('\r', "\n");
        }
        // Otherwise a schema within the file would differ by the editor that has saved it.
        let text = text.replace("\r\n", "\n");
        if text.trim().is_empty() {
            output::note(&format!("warning: {} is empty", path.display()));
        }
        let read = || Ok((toml::from_str(&text)?, TomlLocation::parse_file(&text)?));
        read().map_err(|error: toml::de::Error| {
            // TOML reads [topics.shop.orders] as a field of the topic shop.
            let is_of_name = error.message().contains("`reset-configs`");
            let advice = if is_of_name {
                "the name of a topic or a group needs quotes if it has dots"
            } else {
                ""
            };
            anyhow!("cannot read {}: {error}{advice}", path.display())
        })
    }

    /// A user without a role may apply a file that has only schemas.
    fn has_configs(&self) -> bool {
        !(is_default(&self.defaults) && self.topics.is_empty() && self.groups.is_empty())
    }

    async fn plan(
        &self,
        cluster: &TargetCluster,
        folder: &Path,
        file: &TomlLocation,
        fits_brokers: bool,
    ) -> anyhow::Result<ApplyPlan> {
        let (rest, levels, mut plan) = (&cluster.rest, &self.compatibility, ApplyPlan::default());
        // A topic that validates its records needs its schemas first.
        if let Some(registry) = &cluster.registry {
            plan.steps = compatibility::plan(registry, levels, file.field("compatibility")).await?;
            schemas::plan(
                registry,
                &self.schemas,
                file.field("schemas"),
                levels,
                folder,
                &mut plan,
            )
            .await?;
        }
        let mut topic_configs = BTreeMap::new();
        for (name, topic) in &self.topics {
            let configs = topic.configs(file.field("topics").field(name));
            topic_configs.insert(
                name.as_str(),
                configs.with_context(|| format!("topic '{name}'"))?,
            );
        }
        let defaults = self
            .defaults
            .plan(cluster, &topic_configs, file.field("defaults"))
            .await;
        let defaults = defaults.context("the defaults")?;
        plan.steps.extend(defaults.before_topics);
        let context = topics::TopicPlanContext {
            cluster,
            new_defaults: &defaults.new_topic_defaults,
            deferred_config_names: &defaults.deferred_config_names,
            broker_count: match self.topics.is_empty() {
                true => 0,
                false => rest.get::<Brokers>("/v1/brokers").await?.brokers.len(),
            },
            fits_brokers,
        };
        for (name, topic) in &self.topics {
            let planned = topic
                .plan(&context, name, file.field("topics").field(name), &mut plan)
                .await;
            planned.with_context(|| format!("topic '{name}'"))?;
        }
        plan.steps.extend(defaults.after_topics);
        plan.steps.append(&mut plan.after_defaults);
        let planned_configs = groups::PlannedConfigs {
            defaults: &defaults.all_after_plan,
            topics: &self.topics,
            topic_configs: &topic_configs,
        };
        for (id, group) in &self.groups {
            let planned = group
                .plan(
                    cluster,
                    &planned_configs,
                    id,
                    file.field("groups").field(id),
                )
                .await;
            plan.steps
                .extend(planned.with_context(|| format!("group '{id}'"))?);
        }
        acls::plan(rest, &self.acls, file.field("acls"), &mut plan).await?;
        quotas::plan(rest, &self.quotas, file.field("quotas"), &mut plan).await?;
        Ok(plan)
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
