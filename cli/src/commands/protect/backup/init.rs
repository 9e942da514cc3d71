//! `ashlar backup init`: creates an encrypted repository, or makes the cluster accept a repository on purpose.

use super::failed;
use super::repository::Opened;
use crate::error::CliError;
use crate::output::Output;
use ashlar_backup::{BackupError, Backups, Initialized, Repository};
use serde::Serialize;

pub async fn init(opened: &Opened, backups: &Backups, encrypt: bool) -> Result<Output, CliError> {
    if encrypt {
        opened.require_passphrase("--encrypt")?;
    }
    let initialized = async {
        let is_key_new = encrypt && opened.repository.encrypt().await?;
        Ok::<_, BackupError>((backups.init_repository().await?, is_key_new))
    };
    let (Initialized { identity, is_new }, is_key_new) =
        initialized.await.map_err(|error| failed(format!("initialize {}", opened.name), error))?;
    let created = is_new || is_key_new;
    let mut text = match created {
        true => format!("repository {identity} created; it is empty, so each volume's next backup reads all data"),
        false => format!("repository {identity} accepted, with the backups that it holds"),
    };
    let key_file = opened.repository.is_encrypted().then(|| Repository::key_file_name(identity));
    if let Some(key_file) = &key_file {
        text.push_str(&format!(
            "\nIt is encrypted. Keep the passphrase and a copy of the repository's file {key_file} outside this \
             cluster: if one of them is lost, no backup can be restored.\nTest your copy of the passphrase with `ashlar backup \
             passphrase check`."
        ));
        if opened.is_configured && opened.configured_passphrase.is_none() {
            text.push_str(
                "\nSchedules and the volume API make no backups until you set backup_passphrase_file in each API's \
                 configuration, and restart it.",
            );
        }
    }
    let encrypted = key_file.is_some();
    Ok(Output::new(text, InitializedJson { identity: identity.to_string(), created, encrypted, key_file }))
}

#[derive(Serialize)]
struct InitializedJson {
    identity: String,
    created: bool,
    encrypted: bool,
    key_file: Option<String>,
}
