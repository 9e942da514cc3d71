//! `ashlar backup passphrase check` and `change`, which need no cluster.

use super::repository::Opened;
use crate::error::CliError;
use crate::output::{self, Output};
use ashlar_backup::Repository;
use ashlar_seal::Passphrase;
use serde::Serialize;
use std::path::Path;

pub async fn check(opened: &Opened) -> Result<Output, CliError> {
    opened.require_passphrase("this command")?;
    let identity = opened.repository.identify().await.map_err(|error| opened.failed(error))?;
    let plain = opened.repository.plain_volumes().await.map_err(|error| opened.failed(error))?;
    if !plain.is_empty() {
        output::note(&format!(
            "warning: these directories of the repository are not encrypted, and are ignored; move or delete them: {}",
            plain.join(", ")
        ));
    }
    let json = KeyJson { identity: identity.to_string(), key_file: Repository::key_file_name(identity) };
    Ok(Output::new(format!("the passphrase opens repository {identity}"), json))
}

pub async fn change(opened: &Opened, new_file: &Path) -> Result<Output, CliError> {
    opened.require_passphrase("this command")?;
    let changed = opened.repository.change_passphrase(Passphrase::read(new_file)?).await;
    let identity = changed.map_err(|error| opened.failed(error))?;
    let key_file = Repository::key_file_name(identity);
    let text = format!(
        "repository {identity} has the new passphrase\nPut it into each API's backup_passphrase_file, which needs no \
         restart, and keep a copy outside this cluster.\nReplace your copies of the repository's file {key_file}: the \
         old passphrase still opens those."
    );
    Ok(Output::new(text, KeyJson { identity: identity.to_string(), key_file }))
}

#[derive(Serialize)]
struct KeyJson {
    identity: String,
    key_file: String,
}
