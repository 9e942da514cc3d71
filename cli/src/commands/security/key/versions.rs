//! `ashlar key rotate`, `relocate` and `destroy`. The leader does the work, so an interrupted command loses nothing.

use super::{describe, forgotten_keys, status};
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, note};
use ashlar_deploy::progress::explain_wait;
use ashlar_types::encryption::{EncryptionRequest, KeyStatus, KeyStore, MasterKeyState};
use ashlar_types::error_text::reasons;
use std::mem::discriminant;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A problem that lasts this long ends the wait. A node that has just started may have one for a few seconds.
const TROUBLE_TIMEOUT: Duration = Duration::from_secs(8);

pub async fn rotate(control: &Control, store: Option<KeyStore>, no_wait: bool) -> Result<Output, CliError> {
    control.ask(EncryptionRequest::MasterKeyRotate { store }.into()).await?;
    let is_rewrapped = |status: &KeyStatus| status.versions.iter().rev().skip(1).all(|(_, keys)| *keys == 0);
    wait(control, "the keys are rewrapped", |status| no_wait || is_rewrapped(status)).await
}

/// Changes the versions that the server proves to hold.
pub async fn relocate(control: &Control, store: KeyStore) -> Result<Output, CliError> {
    let mut versions = status(control).await?.versions;
    versions.retain(|(it, _)| it.state != MasterKeyState::Destroyed && discriminant(&it.store) == discriminant(&store));
    let (count, mut refusals) = (versions.len(), Vec::new());
    for (master, _) in versions {
        let request = EncryptionRequest::MasterKeyRelocate { version: master.version, store: store.clone() };
        refusals.extend(control.ask(request.into()).await.err().map(|error| reasons(&error)));
    }
    if refusals.len() == count {
        let why = refusals.pop().unwrap_or_else(|| "use `ashlar key rotate` to change to another kind of store".into());
        return Err(CliError::Precondition { what: format!("no version of the master key is in {store}; {why}") });
    }
    refusals.iter().for_each(|refusal| note(&format!("warning: {refusal}")));
    Ok(describe(&status(control).await?))
}

pub async fn destroy(
    control: &Control,
    version: u32,
    without_backup: bool,
    assume_destroyed: bool,
    forgotten: Vec<String>,
) -> Result<Output, CliError> {
    if !forgotten.is_empty() {
        let known = forgotten_keys(control).await;
        if let Some(name) = forgotten.iter().find(|name| !known.contains_key(*name)) {
            let what = format!("nothing was destroyed: `ashlar key status` does not list {name} as forgotten");
            return Err(CliError::Precondition { what });
        }
    }
    let before = status(control).await?;
    if !forgotten.is_empty() {
        before.check_none_lost().map_err(|what| CliError::Precondition { what })?;
    }
    let affected = || before.versions.iter().map(|(master, _)| master).filter(|master| master.version <= version);
    let request = match without_backup {
        true => EncryptionRequest::MasterKeyDestroy { version },
        false => EncryptionRequest::MasterKeyDestroyIfBackedUp { version },
    };
    control.ask(request.into()).await?;
    for name in forgotten {
        control.ask(EncryptionRequest::ForgottenKeyDestroy { name }.into()).await?;
    }
    if assume_destroyed {
        for master in affected() {
            control.ask(EncryptionRequest::MasterKeyDestroyed { version: master.version }.into()).await?;
        }
    }
    if affected().any(|master| master.store == KeyStore::File) {
        note("notice: older copies of the key file still hold what is destroyed here; delete them");
    }
    wait(control, "the versions are destroyed", |status| {
        status.versions.iter().all(|(master, _)| master.version > version || master.state == MasterKeyState::Destroyed)
    })
    .await
}

async fn wait(control: &Control, goal: &str, is_done: impl Fn(&KeyStatus) -> bool) -> Result<Output, CliError> {
    let text = format!("waiting until {goal}. The metadata leader continues if you interrupt this command.");
    explain_wait(&text, poll(control, goal, is_done)).await
}

async fn poll(control: &Control, goal: &str, is_done: impl Fn(&KeyStatus) -> bool) -> Result<Output, CliError> {
    let (mut last_without_trouble, mut rewrapped) = (Instant::now(), None);
    loop {
        let status = status(control).await?;
        if is_done(&status) {
            return Ok(describe(&status));
        }
        // A rotation that advances is worth waiting for, even if some version has a problem.
        let in_newest = status.versions.last().map(|(_, keys)| *keys);
        if in_newest > rewrapped {
            (last_without_trouble, rewrapped) = (Instant::now(), in_newest);
        }
        match status.troubles.iter().find(|trouble| trouble.is_leader) {
            None => last_without_trouble = Instant::now(),
            Some(trouble) if last_without_trouble.elapsed() >= TROUBLE_TIMEOUT => {
                let failure = format!("{}; {goal} in the background once that is resolved", trouble.cause);
                return Ok(describe(&status).failed(Some(failure)));
            }
            Some(_) => {}
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
