//! `ashlar key check`: unwraps every volume's key in this process, with nothing but the backups.

use crate::args::KeyCheckArgs;
use crate::commands::protect::mds_backup;
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, note};
use ashlar_kms::{KeyFile, KeyStores, KmsError};
use ashlar_mds::backup::ClusterState;
use ashlar_types::VolumeId;
use ashlar_types::control::ControlRequest;
use ashlar_types::encryption::{EncryptionRequest, KeyStore, wrapping_context};
use ashlar_types::error_text::reasons;
use serde::Serialize;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

#[derive(Default, Serialize)]
struct Checked {
    /// The number of volume keys that were opened.
    opened: u64,
    /// The versions of the master key that opened all their keys.
    versions: Vec<u32>,
    failures: Vec<String>,
    #[serde(skip)]
    names: Vec<String>,
}

/// Checks the cluster's keys, and records which versions have a backup.
pub async fn check_cluster(control: &Control, args: &KeyCheckArgs) -> Result<Output, CliError> {
    let bytes: Vec<u8> = control.call(ControlRequest::MdsBackup).await?;
    let state = ClusterState::decode(&bytes).map_err(|error| CliError::Precondition { what: reasons(&error) })?;
    let checked = check(&state, args.file.as_deref()).await?;
    let original = super::status(control).await?.file;
    if args.file.as_deref().zip(original.as_deref()).is_some_and(|(copy, original)| is_same_file(copy, original)) {
        note("warning: this is the cluster's own key file, not a backup; check a copy that is kept elsewhere");
    } else if !checked.names.is_empty() {
        control.ask(EncryptionRequest::MasterKeyBackedUp { names: checked.names.clone() }.into()).await?;
    }
    Ok(report(checked))
}

/// Checks the keys in a metadata backup.
pub async fn check_backup(metadata: &Path, args: &KeyCheckArgs) -> Result<Output, CliError> {
    let state = mds_backup::read_state(metadata, args.passphrase_file.as_deref())?;
    let mut checked = check(&state, args.file.as_deref()).await?;
    let missing = state.keys_to_create().count();
    if missing > 0 {
        checked.failures.push(format!(
            "{missing} of the encrypted volumes: the backup is older than their keys; run `ashlar mds backup` again"
        ));
    }
    Ok(report(checked))
}

fn is_same_file(one: &Path, other: &Path) -> bool {
    let id = |path: &Path| path.metadata().ok().map(|metadata| (metadata.dev(), metadata.ino()));
    id(one).is_some() && id(one) == id(other)
}

fn read_copy(file: &Path) -> Result<KeyStores, KmsError> {
    let stores = KeyStores::of_copy(KeyFile::at(file.to_owned()))?;
    if file.metadata().is_ok_and(|metadata| metadata.is_file() && metadata.mode() & 0o077 != 0) {
        note(&format!("warning: other users can access {}; keep it where they cannot", file.display()));
    }
    Ok(stores)
}

async fn check(state: &ClusterState, file: Option<&Path>) -> Result<Checked, CliError> {
    let stores = match file.map(read_copy) {
        Some(Ok(stores)) => stores,
        Some(Err(error)) => return Ok(Checked { failures: vec![format!("the copy: {error}")], ..Checked::default() }),
        None => KeyStores::new(KeyFile::at(PathBuf::new())),
    };
    let (newest, mut checked) = (state.master_keys().last().map(|master| master.version), Checked::default());
    for master in state.master_keys() {
        let version = master.version;
        let mut keys = state.keys_of_version(version).peekable();
        if keys.peek().is_none() && Some(version) != newest {
            continue;
        }
        if master.store == KeyStore::File && file.is_none() {
            let what = format!("version {version} of the master key is in the key file; name a copy of that file");
            return Err(CliError::Usage { what });
        }
        let open = async |volume, bytes: &[u8]| {
            let context = wrapping_context(state.cluster(), volume);
            let opened = stores.unwrap(&master.store, &master.name, &context, bytes).await;
            let Err(KmsError::RateLimited { seconds, .. }) = opened else { return opened };
            note(&format!("waiting {seconds} s for the rate limit of {}", master.store));
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            stores.unwrap(&master.store, &master.name, &context, bytes).await
        };
        if let Err(error) = open(VolumeId(0), &master.probe).await {
            checked.failures.push(format!("version {version}, which wraps {} keys: {error}", keys.count()));
            continue;
        }
        let failures = checked.failures.len();
        for (volume, name, wrapped) in keys {
            match open(volume, &wrapped.bytes).await {
                Ok(_) => checked.opened += 1,
                Err(error) => checked.failures.push(format!("the key of volume {name}: {error}")),
            }
        }
        if checked.failures.len() == failures {
            checked.versions.push(version);
            checked.names.push(master.name.clone());
        }
    }
    Ok(checked)
}

fn report(checked: Checked) -> Output {
    let versions: Vec<String> = checked.versions.iter().map(u32::to_string).collect();
    let text = match (&versions[..], checked.failures.is_empty()) {
        ([], true) => "there is no master key, and so no key to check".to_owned(),
        ([], false) => String::new(),
        _ => format!(
            "keys of volumes that open: {}; versions of the master key: {}",
            checked.opened,
            versions.join(", ")
        ),
    };
    let failure = checked.failures.first().map(|_| format!("cannot open {}", checked.failures.join("\ncannot open ")));
    Output::new(text, checked).failed(failure)
}
