//! `ashlar backup init`: makes the cluster accept a repository on purpose.

use super::failed;
use super::repository::Opened;
use crate::error::CliError;
use crate::output::Output;
use ashlar_backup::{Backups, Initialized};
use serde::Serialize;

pub async fn init(opened: &Opened, backups: &Backups) -> Result<Output, CliError> {
    let initialized = backups.init_repository().await;
    let Initialized { identity, is_new } =
        initialized.map_err(|error| failed(format!("initialize {}", opened.name), error))?;
    let text = match is_new {
        true => format!("repository {identity} created; it is empty, so each volume's next backup reads all data"),
        false => format!("repository {identity} accepted, with the backups that it holds"),
    };
    Ok(Output::new(text, InitializedJson { identity: identity.to_string(), created: is_new }))
}

#[derive(Serialize)]
struct InitializedJson {
    identity: String,
    created: bool,
}
