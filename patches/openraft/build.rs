//! Copies openraft's published source to `OUT_DIR`, and applies `changes.patch` to the copy.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use serde_json::Value;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const PATCH: &str = "changes.patch";
/// In the patch, this starts the changes of one file.
const FILE_START: &str = "--- a/";

fn main() -> Result<()> {
    println!("cargo::rerun-if-changed={PATCH}");
    println!("cargo::rerun-if-changed=Cargo.toml");
    let copy = PathBuf::from(env::var("OUT_DIR")?);
    copy_dir(&published_source()?, &copy.join("src"))?;
    for changes in fs::read_to_string(PATCH)?.split(FILE_START).skip(1) {
        let name = changes.lines().next().unwrap_or_default();
        let changes = format!("{FILE_START}{changes}");
        let patch = diffy::Patch::from_str(&changes)?;
        let file = copy.join(name);
        let changed = diffy::apply(&fs::read_to_string(&file)?, &patch);
        fs::write(file, changed.map_err(|e| format!("{PATCH}, {name}: {e}"))?)?;
    }
    Ok(())
}

/// Asks Cargo where it keeps the dependency `upstream`.
fn published_source() -> Result<PathBuf> {
    let output = Command::new(env::var("CARGO")?)
        .args(["metadata", "--format-version=1", "--locked"])
        .args(["--features=upstream", "--filter-platform"])
        .arg(env::var("TARGET")?)
        .output()?;
    if !output.status.success() {
        let why = String::from_utf8_lossy(&output.stderr);
        return Err(format!("cargo metadata failed: {why}").into());
    }
    let metadata: Value = serde_json::from_slice(&output.stdout)?;
    let mut packages = metadata["packages"].as_array().into_iter().flatten();
    let package = packages.find(|package| package["name"] == "openraft");
    let manifest = package.and_then(|package| package["manifest_path"].as_str());
    let manifest = manifest.ok_or("cargo metadata does not list openraft")?;
    Ok(Path::new(manifest).with_file_name("src"))
}

fn copy_dir(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let to = to.join(entry.file_name());
        match entry.file_type()?.is_dir() {
            true => copy_dir(&entry.path(), &to)?,
            // Not `fs::copy`, which would keep a read-only mode.
            false => fs::write(to, fs::read(entry.path())?)?,
        }
    }
    Ok(())
}
