//! Records the stored data and the interfaces of a release as fixtures, against which later versions are tested
//! (`tests/fixtures/README.md`). `CHRONIK_BIN_DIR` has the binaries of that release.

use std::path::PathBuf;

use anyhow::Context as _;
use chronik_tests::cluster::Cluster;
use chronik_tests::released::folders::{self, ExternalFolders};
use chronik_tests::released::{content, features, history, level_2, level_3, level_4};
use chronik_tests::released::{programs, schemas, services, text_of};
use chronik_tests::rest::Rest;
use clap::Parser;

#[derive(Parser)]
struct Arguments {
    /// Output folder; created if it is missing.
    folder: PathBuf,
}

fn main() -> anyhow::Result<()> {
    let folder = Arguments::parse().folder;
    std::fs::create_dir_all(&folder).context("cannot create the folder")?;
    let folder = folder.canonicalize()?;
    let write = |name: &str, text: String| std::fs::write(folder.join(name), text);
    write("flags.txt", text_of(programs::flags()))?;
    write("settings.txt", text_of(programs::settings()))?;

    let outside = ExternalFolders::create();
    let options = level_2::with_credentials(content::options_of_maker());
    let options = outside.with_wal(outside.with_bucket(options));
    let mut cluster = Cluster::start_with("record-release", options);
    let mut source = cluster.start_another("record-source", content::options_of_maker());
    level_2::fill(&mut cluster, &outside, &source);
    level_3::fill(&mut cluster, &source);
    history::fill(&cluster);
    level_4::fill(&cluster);
    schemas::fill(&cluster);
    let producer = content::fill(&mut cluster, &outside.wal());
    level_2::copy(&cluster, &source, "after the restart\n");
    let apis = services::kafka_apis(&cluster).into_iter();
    let apis = apis.map(|(key, lowest, highest)| format!("{key} {lowest} {highest}\n"));
    write("kafka-apis.txt", apis.collect())?;
    write("metrics.txt", text_of(services::metrics(&cluster)))?;
    let of_controller = services::rest_api(&cluster.rest());
    let of_gateway = services::rest_api(&Rest::at_url(&cluster.console_url()));
    write(
        "gateway-rest-api.txt",
        text_of(&of_gateway - &of_controller),
    )?;
    write("rest-api.txt", text_of(of_controller))?;
    let responses = services::rest_response_shapes(&cluster.rest(), services::RECORDED_ROUTES);
    write("rest-answers.txt", text_of(responses))?;
    write("metadata.txt", text_of(level_2::describe(&cluster)))?;
    write("content.txt", content::describe(&cluster) + &producer)?;
    write("registry.txt", text_of(schemas::describe(&cluster)))?;
    level_3::assert_served(&cluster);
    level_4::assert_served(&cluster);
    folders::kill(&mut cluster);
    source.stop();
    folders::pack(&cluster, &outside, &source, &folder);
    let data = folders::unpack(&folder);
    features::assert_stored(data.path());
    level_3::assert_stored(data.path());
    level_4::assert_stored(data.path());
    Ok(())
}
