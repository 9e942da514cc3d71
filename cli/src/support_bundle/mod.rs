//! `ashlar support-bundle`: an archive of the cluster's state and of this host's logs and configuration.
//!
//! Two things keep secrets out. `sources` collects from a fixed list that has no key, password or data file, and `archive`
//! passes everything that it stores through `redact`.

mod archive;
mod redact;
mod sources;

use crate::args::SupportBundleArgs;
use crate::error::CliError;
use crate::installation::Installation;
use crate::output::Output;
use crate::place::Place;
use archive::{Archive, Manifest};
use ashlar_trust::hosts::host_name;
use ashlar_types::format_bytes;
use redact::Redactor;
use serde::Serialize;
use std::io;
use std::path::{Path, PathBuf};

#[derive(Serialize)]
struct BundleJson {
    file: String,
    bytes: u64,
    #[serde(flatten)]
    manifest: Manifest,
}

pub fn run(place: Option<Place>, args: SupportBundleArgs) -> Result<Output, CliError> {
    let place = Place::or_default(place)?;
    if let Place::Folder(folder) = &place
        && !folder.is_dir()
    {
        return Err(CliError::NoCluster { folder: folder.clone() });
    }
    let name = format!("ashlar-support-{}-{}", host_name(), jiff::Timestamp::now().strftime("%Y%m%dT%H%M%SZ"));
    let path = args.file.unwrap_or_else(|| PathBuf::from(format!("{name}.tar.gz")));
    let file = path.display().to_string();
    if path.symlink_metadata().is_ok() {
        return Err(CliError::Usage { what: format!("{file} already exists; choose another name") });
    }
    let (manifest, bytes) =
        write(&place, &path, name).map_err(|source| CliError::File { action: "write", path, source })?;
    let mut lines = vec![format!("Wrote {file} ({} files, {}).", manifest.files.len(), format_bytes(bytes))];
    if !manifest.missing.is_empty() {
        let names: Vec<&str> = manifest.missing.keys().map(String::as_str).collect();
        lines.push(format!("Not collected, for the reasons in manifest.json: {}.", names.join(", ")));
    }
    lines.push("Keys, passwords and volume data are left out. Names, labels and addresses are included.".into());
    Ok(Output::new(lines.join("\n"), BundleJson { file, bytes, manifest }))
}

fn write(place: &Place, path: &Path, name: String) -> io::Result<(Manifest, u64)> {
    let installation = Installation::at(place);
    let mut archive = Archive::create(path, name, Redactor::for_files(installation.secret_files()))?;
    sources::add_state(&mut archive, place)?;
    sources::add_configuration(&mut archive, &installation)?;
    sources::add_logs(&mut archive, &installation)?;
    sources::add_system(&mut archive)?;
    archive.finish()
}
