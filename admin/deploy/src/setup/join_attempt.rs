//! Exchanges a token for credentials, in a way that survives a crash or a lost reply.
//!
//! The cluster binds a token to the first keys that use it. The keys are saved before they are sent, so this directory
//! can ask again and no other machine can.

use super::json_file::{read_json, write_json};
use crate::error::DeployError;
use crate::keyring::Keyring;
use ashlar_trust::{Authority, Credentials, JoinToken, Key, Role, TrustError, unix_now, witness};
use ashlar_wire_control::{Applicant, ControlClient, ControlClientError, Joined};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

const PREFIX: &str = "join-";

#[derive(Serialize, Deserialize)]
struct Attempt {
    keys: Vec<(Role, Vec<u8>)>,
    /// Set once the credentials of these roles have been saved.
    granted: Option<Vec<Role>>,
}

pub async fn redeem(keyring: &Keyring, token: &JoinToken, applicant: Applicant) -> Result<(), DeployError> {
    // One file for each token, so that a wrong token cannot displace an unfinished attempt.
    let path = keyring.directory().join(format!("{PREFIX}{:016x}.json", token.id()));
    let attempt = read_json(&path)?.map_or_else(|| begin(&path), Ok)?;
    if attempt.granted.as_ref().is_some_and(|roles| is_complete(keyring, roles)) {
        return Ok(());
    }
    let keys = attempt.keys.iter().map(|(role, der)| Ok((*role, Key::from_der(der)?)));
    let (joined, trusted) = match ControlClient::join_with_trust(
        token,
        keys.collect::<Result<_, TrustError>>()?,
        unix_now(),
        applicant,
    )
    .await
    {
        Err(ControlClientError::Unreachable { tried, .. }) => {
            let what = format!(
                "cannot reach the cluster at {}; check that ashlar-mds is running there and that no firewall blocks the \
                 port, then run this command again with the same token",
                tried.join(", ")
            );
            return Err(DeployError::Unavailable { what });
        }
        joined => joined?,
    };
    save(keyring, &joined, &trusted)?;
    write_json(&path, &Attempt { granted: Some(joined.roles.iter().map(|(role, ..)| *role).collect()), ..attempt })?;
    let files = keyring.directory().read_dir().into_iter().flatten().flatten();
    let attempts = files.filter(|file| file.file_name().to_string_lossy().starts_with(PREFIX));
    attempts.map(|file| file.path()).filter(|other| *other != path).try_for_each(remove)
}

fn begin(path: &Path) -> Result<Attempt, DeployError> {
    let keys = Role::ALL.into_iter().map(|role| Ok((role, Key::generate()?.to_der())));
    let attempt = Attempt { keys: keys.collect::<Result<_, TrustError>>()?, granted: None };
    write_json(path, &attempt)?;
    Ok(attempt)
}

fn is_complete(keyring: &Keyring, roles: &[Role]) -> bool {
    roles.iter().all(|role| Credentials::load(&keyring.path(*role)).is_ok())
        && (!roles.contains(&Role::Mds) || keyring.is_of_witness() || Authority::load(&keyring.authority()).is_ok())
}

/// Saves the new credentials, and removes those from before a revocation: commands would pick them and be refused.
fn save(keyring: &Keyring, joined: &Joined, trusted: &[Vec<u8>]) -> Result<(), DeployError> {
    if joined.roles.iter().any(|(role, ..)| *role == Role::Mds) {
        mark_witness(keyring, joined.authority.is_none())?;
    }
    // If the CA has changed, the node of this host needs the old key until it has its new certificate.
    let node = keyring.path(Role::Mds);
    let has_key = |authority: &&Authority| {
        Authority::load(&keyring.authority()).is_ok_and(|present| present.fingerprint() == authority.fingerprint())
    };
    let new_key = joined.authority.as_ref().filter(|authority| !has_key(authority));
    new_key.map_or(Ok(()), |authority| authority.save_as_successor(&node))?;
    let mut generation = 0;
    for (role, key, issued) in &joined.roles {
        generation = Credentials::save_trusting(&keyring.path(*role), key, issued, trusted)?.identity().generation;
    }
    new_key.map_or(Ok(()), |authority| authority.promote(&node))?;
    let is_revoked = |path: &PathBuf| Credentials::load(path).is_ok_and(|old| old.identity().generation < generation);
    Role::ALL.into_iter().map(|role| keyring.path(role)).filter(is_revoked).try_for_each(remove)
}

fn mark_witness(keyring: &Keyring, is_witness: bool) -> Result<(), DeployError> {
    let secrets = [keyring.authority(), keyring.directory().join("master-keys")];
    if let Some(path) = secrets.into_iter().find(|path| is_witness && path.exists()) {
        let reason = "must not be on a witness; move it off this machine, and run this command again".into();
        return Err(DeployError::Config { path, reason });
    }
    Ok(witness::mark(&keyring.path(Role::Mds), is_witness)?)
}

fn remove(path: PathBuf) -> Result<(), DeployError> {
    std::fs::remove_file(&path).map_err(|source| DeployError::File { action: "remove", path, source })
}
