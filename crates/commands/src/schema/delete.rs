//! `chronik schema delete`: deletes a subject or a version, softly or for good.
//!
//! Invariant: it first says what will be deleted, then asks, and deletes no version that was added meanwhile.

use anyhow::{Context as _, ensure};
use clap::Args;
use serde_json::json;

use super::client::{RegistryRestClient, subject_path, versions_path};
use super::version::VersionChoice;
use super::{print_result, quoted};
use crate::access::AccessFlags;
use crate::confirm::ConfirmFlag;
use crate::output;
use crate::rest::with_query;
use crate::table::cell;

#[derive(Args)]
pub struct DeleteSchemaArgs {
    /// The subject, such as orders-value.
    #[arg(value_parser = super::parse_subject)]
    subject: String,
    /// Only this version: a number, or latest. Default: all versions.
    #[arg(long, value_name = "N", value_parser = VersionChoice::parse)]
    version: Option<VersionChoice>,
    /// Also remove the schemas. Records with their ids can no longer be decoded, unless another version has the id.
    #[arg(long)]
    permanent: bool,
    #[command(flatten)]
    consent: ConfirmFlag,
    #[command(flatten)]
    access: AccessFlags,
}

impl DeleteSchemaArgs {
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let registry = RegistryRestClient::built_in(&self.access).await?;
        let versions = versions_path(&self.subject);
        let (path, mut chosen) = match self.version {
            // The version is named by its number, because another one may be the latest after the confirmation.
            Some(choice) => {
                let version = choice.fetch(&registry, &self.subject).await?.version;
                (format!("{versions}/{version}"), vec![version])
            }
            None => {
                let all = registry
                    .get::<Vec<i32>>(&format!("{versions}?deleted=true"))
                    .await?;
                let seen = json!({"latestVersion": all.iter().max(), "versionCount": all.len()});
                let path = subject_path("/subjects", &self.subject);
                (with_query(&path, &seen), all.body)
            }
        };
        let mut live: Vec<i32> = registry.get_optional(&versions).await?.unwrap_or_default();
        live.retain(|version| chosen.contains(version));
        if !self.permanent {
            ensure!(
                !live.is_empty(),
                "soft-deleted already: {}; --permanent removes the schemas too",
                self.describe(&chosen)
            );
            chosen.clone_from(&live);
        }
        let what = self.describe(&chosen);
        let (how, effect) = match self.permanent {
            true => (
                "permanently",
                "Records with these schemas can no longer be decoded.",
            ),
            false => ("softly", "Records with these schemas can still be decoded."),
        };
        output::note(&format!("This deletes {what} {how}. {effect}"));
        self.consent.require_confirmation("Delete?")?;
        let mut document = serde_json::Value::Null;
        if !live.is_empty() {
            document = registry.delete(&path).await?;
        }
        if self.permanent {
            let removed = registry
                .delete(&with_query(&path, &json!({"permanent": true})))
                .await;
            document = removed.with_context(|| format!("deleted {what} only softly"))?;
        }
        print_result(&self.access, &document, &format!("deleted {what} {how}\n"))
    }

    fn describe(&self, versions: &[i32]) -> String {
        let noun = if versions.len() == 1 {
            "version"
        } else {
            "versions"
        };
        format!(
            "{noun} {} of subject {}",
            cell(&versions),
            quoted(&self.subject)
        )
    }
}
