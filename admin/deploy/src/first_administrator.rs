//! Lets the user `admin` administer a new cluster in the dashboard. The API creates that user, but cannot authorize it.

use crate::error::DeployError;
use ashlar_api_daemon::openrc;
use ashlar_trust::administrators::{Administrator, DEFAULT_DOMAIN, FIRST_USER};
use ashlar_trust::password;
use ashlar_types::control::ControlError;
use ashlar_volume_api::core::Document;
use ashlar_volume_api::core::identity::{self, User};
use ashlar_wire_control::{ControlClient, ControlClientError, records};
use std::path::Path;

/// Outlives the administrator's record, so that a repeated `up` or `init` never restores a withdrawn authority.
const DONE: &str = "trust-first-admin";

/// Authorizes `admin` once in a cluster's life, if `openrc` holds that user's current password.
///
/// `control` needs the `admin` role, and an API instance must have started before.
pub async fn authorize(control: &ControlClient, openrc: &Path) -> Result<(), DeployError> {
    if control.credentials().is_none() || records::get(control, DONE).await?.is_some() {
        return Ok(());
    }
    // Operators may remove the password from the file.
    let Ok(Some(password)) = openrc::password(openrc) else { return Ok(()) };
    let users = records::all::<User>(control, &format!("{}/", User::KIND)).await?;
    let is_first = |user: &&User| user.enabled && user.name == FIRST_USER && user.domain_id == identity::DEFAULT_DOMAIN;
    let hash = users.iter().map(|user| &user.value).find(is_first).and_then(|user| user.password.as_deref());
    if !password::is_right(&password, hash) {
        return Ok(());
    }
    let administrator = Administrator::new(DEFAULT_DOMAIN, FIRST_USER, &password)?;
    let mut change = records::put(DONE, None, &true)?;
    change.put.extend(records::put(&administrator.key(), None, &administrator)?.put);
    match records::change(control, change).await {
        Ok(_) | Err(ControlClientError::Refused(ControlError::Conflict(_))) => Ok(()),
        Err(error) => Err(error.into()),
    }
}
