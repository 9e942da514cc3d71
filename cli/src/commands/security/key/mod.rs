//! `ashlar key`: the master key, which wraps the keys of encrypted volumes (docs/guide/encryption.md).

mod check;
mod erasures;
mod versions;

pub use check::check_backup;

use crate::args::KeyCommand;
use crate::commands::time::utc;
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, Table, note};
use ashlar_deploy::place::Place;
use ashlar_deploy::progress::explain_wait;
use ashlar_types::Name;
use ashlar_types::control::VolumeInfo;
use ashlar_types::encryption::{
    EncryptionReply, EncryptionRequest, ForgottenKeys, KeyStatus, KeyStore, KeyTrouble, MasterKey, MasterKeyState,
};
use ashlar_types::error_text::reasons;
use ashlar_wire_control::MetadataService;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;
use std::time::{Duration, Instant};

const NEW_KEY_TIMEOUT: Duration = Duration::from_secs(30);
const NEW_KEY_POLL_INTERVAL: Duration = Duration::from_millis(20);

pub async fn run(control: &Control, place: &Place, command: KeyCommand) -> Result<Output, CliError> {
    match command {
        KeyCommand::Status => Ok(describe_with(&status(control).await?, &forgotten_keys(control).await)),
        KeyCommand::Check(args) => check::check_cluster(control, &args).await,
        KeyCommand::Rotate { file, store, no_wait } => {
            versions::rotate(control, store.server().or(file.then_some(KeyStore::File)), no_wait).await
        }
        KeyCommand::Relocate(store) => versions::relocate(control, store.server().unwrap_or_default()).await,
        KeyCommand::Destroy { version, without_backup, assume_destroyed, forgotten } => {
            versions::destroy(control, version, without_backup, assume_destroyed, forgotten).await
        }
        KeyCommand::Erasures(repository) => erasures::list(control, place, &repository).await,
    }
}

pub async fn status(control: &Control) -> Result<KeyStatus, CliError> {
    control.call(EncryptionRequest::Status.into()).await
}

/// Warns of what cannot be searched, because the status matters most while a store is down.
async fn forgotten_keys(control: &Control) -> BTreeMap<String, KeyStore> {
    let service: &dyn MetadataService = control;
    let found = match service.call::<EncryptionReply>(EncryptionRequest::ForgottenKeys.into()).await {
        Ok(EncryptionReply::Forgotten(found)) => found,
        Ok(_) => ForgottenKeys::default(),
        Err(error) => ForgottenKeys { failures: vec![reasons(&error)], ..ForgottenKeys::default() },
    };
    for failure in &found.failures {
        note(&format!("warning: cannot search for master keys that a metadata restore has forgotten: {failure}"));
    }
    found.keys
}

/// Every command that encrypts a volume says this. It first waits for the leader to store the new keys, because a backup
/// that follows at once would otherwise lack them.
pub async fn tell_what_to_back_up(control: &Control) {
    let text = "waiting for the metadata leader to create the keys. It continues if you interrupt this command, but the \
                command takes no further step.";
    let status = explain_wait(text, wait_for_new_keys(control)).await;
    if status.pending > 0 {
        note("warning: some keys are not created yet, so a metadata backup would lack them; see `ashlar key status`");
    }
    note(&format!("notice: {}", what_to_back_up(&status)));
}

async fn wait_for_new_keys(control: &Control) -> KeyStatus {
    let deadline = Instant::now() + NEW_KEY_TIMEOUT;
    loop {
        // The volume exists by now, so a failure must not hide that.
        let status = status(control).await.unwrap_or_default();
        if status.pending == 0 || status.troubles.iter().any(|it| it.is_leader) || Instant::now() >= deadline {
            break status;
        }
        tokio::time::sleep(NEW_KEY_POLL_INTERVAL).await;
    }
}

pub async fn tell_if_encrypted(control: &Control, new: &VolumeInfo) {
    if new.properties.encrypted {
        tell_what_to_back_up(control).await;
    }
}

fn what_to_back_up(status: &KeyStatus) -> String {
    let master_key = match status.versions.last() {
        Some((MasterKey { store: store @ (KeyStore::Vault(_) | KeyStore::Kmip(_)), .. }, _)) => {
            format!("the keys in {store}")
        }
        _ => {
            let file = status.file.as_deref().unwrap_or(Path::new("credentials/master-keys"));
            format!("{} of a metadata host, again after each `ashlar key rotate`", file.display())
        }
    };
    format!(
        "encrypted volumes are lost with their keys; back up the metadata (`ashlar mds backup`) and, in another place, \
         {master_key}; `ashlar key check` tests those backups"
    )
}

fn state_word(state: MasterKeyState) -> &'static str {
    match state {
        MasterKeyState::Live => "live",
        MasterKeyState::Destroying => "destroying",
        MasterKeyState::Destroyed => "destroyed",
    }
}

fn describe(status: &KeyStatus) -> Output {
    describe_with(status, &BTreeMap::new())
}

fn describe_with(status: &KeyStatus, forgotten: &BTreeMap<String, KeyStore>) -> Output {
    let mut table = Table::new(&["VERSION", "STATE", "CREATED", "KEYS", "BACKUP", "STORE"]);
    for (master, keys) in &status.versions {
        let backup = match (&master.store, master.is_backed_up) {
            _ if master.state != MasterKeyState::Live => "-",
            (KeyStore::File, true) => "checked",
            (KeyStore::File, false) => "not checked",
            _ => "the server's",
        };
        let (version, state) = (master.version.to_string(), state_word(master.state).to_owned());
        table.row([version, state, utc(master.created_at), keys.to_string(), backup.into(), master.store.to_string()]);
    }
    let mut text = match status.versions.is_empty() {
        true => "there is no master key yet; the first encrypted volume creates it\n".to_owned(),
        false => table.render(),
    };
    if status.pending > 0 {
        let _ = writeln!(text, "volumes whose keys are not created yet: {}", status.pending);
    }
    for (what, names) in [("pools that encrypt new volumes", &status.pools), ("volumes without a key", &status.lost)] {
        if !names.is_empty() {
            let _ = writeln!(text, "{what}: {}", names.iter().map(Name::as_str).collect::<Vec<_>>().join(", "));
        }
    }
    for (name, store) in forgotten {
        let _ = writeln!(text, "forgotten by a metadata restore, and needed by newer backups: {name} in {store}");
    }
    for trouble in &status.troubles {
        let _ = writeln!(text, "{}: {}", trouble.node, trouble.cause);
    }
    if !status.versions.is_empty() {
        text += &what_to_back_up(status);
    }
    let version = |(master, keys): &(MasterKey, u64)| VersionJson {
        version: master.version,
        state: state_word(master.state),
        created_at: master.created_at,
        keys: *keys,
        backed_up: master.is_backed_up,
        name: master.name.clone(),
        store: StoreJson::of(&master.store),
    };
    let KeyStatus { versions, pending, lost, pools, file, troubles, .. } = status;
    let (versions, file) = (versions.iter().map(version).collect(), file.as_deref());
    let forgotten = forgotten.iter().map(|(name, store)| ForgottenJson { name, store: StoreJson::of(store) }).collect();
    Output::new(text, StatusJson { versions, pending: *pending, lost, pools, file, troubles, forgotten })
}

#[derive(Serialize)]
struct StatusJson<'a> {
    versions: Vec<VersionJson>,
    pending: u64,
    lost: &'a [Name],
    pools: &'a [Name],
    file: Option<&'a Path>,
    troubles: &'a [KeyTrouble],
    #[serde(skip_serializing_if = "Vec::is_empty")]
    forgotten: Vec<ForgottenJson<'a>>,
}

#[derive(Serialize)]
struct ForgottenJson<'a> {
    name: &'a str,
    #[serde(flatten)]
    store: StoreJson,
}

#[derive(Serialize)]
struct VersionJson {
    version: u32,
    state: &'static str,
    created_at: u64,
    keys: u64,
    backed_up: bool,
    name: String,
    #[serde(flatten)]
    store: StoreJson,
}

#[derive(Serialize)]
struct StoreJson {
    store: &'static str,
    address: Option<String>,
}

impl StoreJson {
    fn of(store: &KeyStore) -> StoreJson {
        match store {
            KeyStore::File => StoreJson { store: "file", address: None },
            KeyStore::Vault(vault) => StoreJson { store: "vault", address: Some(vault.url.clone()) },
            KeyStore::Kmip(kmip) => StoreJson { store: "kmip", address: Some(kmip.address.clone()) },
        }
    }
}
