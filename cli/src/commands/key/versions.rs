//! `ashlar key rotate`, `relocate` and `destroy`. The leader does the work, so an interrupted command loses nothing.

use super::{describe, forgotten_keys, status};
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, note};
use ashlar_deploy::progress::explain_wait;
use ashlar_mds::backup::Rewraps;
use ashlar_types::Level;
use ashlar_types::control::ControlRequest;
use ashlar_types::daemon::LevelReport;
use ashlar_types::encryption::{EncryptionRequest, KeyStatus, KeyStore, MasterKeyState};
use ashlar_types::error_text::reasons;
use ashlar_types::monitoring::MonitorStatus;
use std::mem::discriminant;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A problem that lasts this long ends the wait. A node that has just started may have one for a few seconds.
const TROUBLE_TIMEOUT: Duration = Duration::from_secs(8);

pub async fn rotate(control: &Control, store: Option<KeyStore>, no_wait: bool) -> Result<Output, CliError> {
    control.ask(EncryptionRequest::MasterKeyRotate { store }.into()).await?;
    let is_rewrapped = |status: &KeyStatus| status.versions.iter().rev().skip(1).all(|(_, keys)| *keys == 0);
    let output = wait(control, "the keys are rewrapped", |status| no_wait || is_rewrapped(status)).await?;
    if !no_wait && !service_checks_backups(control).await? {
        wait_past_rewrap(control).await?;
    }
    Ok(output)
}

/// Whether the metadata service refuses to destroy a version that the backups need. Otherwise this command has to.
async fn service_checks_backups(control: &Control) -> Result<bool, CliError> {
    let levels: LevelReport = control.call(ControlRequest::LevelStatus).await?;
    Ok(levels.cluster >= Level::SEVEN)
}

/// [`check_backups`] compares whole seconds, and a backup that follows the rotation must count as newer.
async fn wait_past_rewrap(control: &Control) -> Result<(), CliError> {
    let (rewrapped_at, deadline) = (status(control).await?.rewrapped_at, Instant::now() + TROUBLE_TIMEOUT);
    loop {
        let monitor: MonitorStatus = control.call(ControlRequest::MonitorStatus).await?;
        // The leader dates a backup by its last reading of the clock, which may be over a second old.
        if rewrapped_at.is_none_or(|at| monitor.now > at + 2) || Instant::now() >= deadline {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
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
    let newest = before.versions.last().map_or(0, |(master, _)| master.version);
    let affected = || before.versions.iter().map(|(master, _)| master).filter(|master| master.version <= version);
    let mut request = EncryptionRequest::MasterKeyDestroy { version };
    if service_checks_backups(control).await? {
        if !without_backup {
            request = EncryptionRequest::MasterKeyDestroyIfBackedUp { version };
        }
    } else if version < newest && !without_backup && affected().any(|master| master.state == MasterKeyState::Live) {
        // The metadata service refuses the newest version with its own reason.
        let order = Rewraps::is_backup_after_rotation(|request| control.ask(request)).await?;
        let monitor: MonitorStatus = control.call(ControlRequest::MonitorStatus).await?;
        check_backups(&before, monitor.last_backup, order)?;
    }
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

/// `is_after_rotation` is what the audit trail says of the last backup.
fn has_current_backup(status: &KeyStatus, last_backup: Option<u64>, is_after_rotation: Option<bool>) -> bool {
    let (Some(rewrapped_at), Some((newest, _))) = (status.rewrapped_at, status.versions.last()) else { return true };
    last_backup.is_some_and(|at| match is_after_rotation {
        Some(is_after) => is_after && !Rewraps::may_follow(at, newest.created_at, rewrapped_at),
        None => at > rewrapped_at,
    })
}

/// The check for level 6.
fn check_backups(
    status: &KeyStatus,
    last_backup: Option<u64>,
    is_after_rotation: Option<bool>,
) -> Result<(), CliError> {
    let is_current = has_current_backup(status, last_backup, is_after_rotation);
    status.check_backups(is_current).map_err(|what| CliError::Precondition { what })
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

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::encryption::MasterKey;

    /// After a rotation that began at 8 and ended at 10.
    fn counts(last_backup: Option<u64>, is_after_rotation: Option<bool>) -> bool {
        let (store, name, state) = (KeyStore::File, "key".to_owned(), MasterKeyState::Live);
        let master = MasterKey { version: 2, store, name, probe: Vec::new(), created_at: 8, is_backed_up: true, state };
        let status = KeyStatus { versions: vec![(master, 1)], rewrapped_at: Some(10), ..KeyStatus::default() };
        check_backups(&status, last_backup, is_after_rotation).is_ok()
    }

    #[test]
    fn a_backup_from_the_second_of_the_rewrap_may_be_older_and_does_not_count() {
        for order in [None, Some(true)] {
            assert_eq!([None, Some(9), Some(10), Some(11)].map(|at| counts(at, order)), [false, false, false, true]);
        }
    }

    #[test]
    fn a_clock_that_was_set_back_neither_revives_an_old_backup_nor_hides_a_new_one() {
        assert!(!counts(Some(7200), Some(false)));
        assert!(counts(Some(1), Some(true)));
    }
}
