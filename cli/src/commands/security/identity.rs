//! `ashlar identity restore-admin` and `reset-totp`: the ways back in, for an operator who has the machine.

use crate::args::{RestoreAdminArgs, UserArgs};
use crate::control::Control;
use crate::error::CliError;
use crate::output::{self, Output};
use ashlar_api_daemon::openrc;
use ashlar_deploy::config::{self, ApiConfig, NotificationsConfig};
use ashlar_deploy::keyring::Keyring;
use ashlar_deploy::place::Place;
use ashlar_deploy::{cluster, layout};
use ashlar_trust::Role;
use ashlar_trust::administrators::{Administrator, DEFAULT_DOMAIN, FIRST_USER};
use ashlar_trust::hosts::host_name;
use ashlar_volume_api::core::Fault;
use ashlar_volume_api::core::identity::{domain_by_name, totp, user_by_name};
use ashlar_volume_api::service::{Identity, Parts, Service};
use ashlar_wire_control::administrators;
use serde::Serialize;
use std::path::PathBuf;
use std::sync::Arc;

pub async fn restore_admin(place: Option<Place>, args: &RestoreAdminArgs) -> Result<Output, CliError> {
    let path = match &args.config {
        Some(path) => path.clone(),
        None => match Place::or_default(place)? {
            Place::Host(folder) => folder.config("api"),
            place => Place::local(Some(place), "identity restore-admin")?.0.config(layout::Service::Api),
        },
    };
    let config: ApiConfig = config::load(&path)?;
    let refused = |reason: &str| CliError::Config { path: path.clone(), reason: reason.to_owned() };
    if config.keystone.is_some() {
        return Err(refused("keystone: users and roles are managed by Keystone; restore the administrator there"));
    }
    let openrc = config
        .openrc
        .as_ref()
        .ok_or_else(|| refused("openrc: must be set to the file that receives the new password"))?;
    let control = config.connect()?;
    // Who can't reach the cluster keeps his old password.
    ashlar_ops::cluster_id(&control).await?;
    let keyring = Keyring::of(&control);
    let url = config.identity_url();
    let password = openrc::create(openrc, &config)?;
    // Like any instance, this one applies the pending reports of operators' commands, which cause notifications.
    let parts =
        Parts { notifications: config.notifications.as_ref().map(NotificationsConfig::settings), ..Parts::default() };
    let identity = Identity::new(Service::with(Arc::new(control), parts), url);
    let failed = |source: Fault| CliError::Daemon { what: "cannot restore the user admin", source: source.into() };
    identity.restore_admin(&password, &host_name()).await.map_err(failed)?;
    if let Some(keyring) = keyring
        && let Err(error) = authorize(&config, &keyring, &password).await
    {
        output::note(&format!(
            "ashlar: cannot give admin cluster authority ({error}); run `ashlar identity authorize admin` on a host \
             with the admin role"
        ));
    }
    let text =
        format!("The user admin has full access again and a new password. Load it with `. {}`", openrc.display());
    Ok(Output::new(text, RestoredAdminJson { openrc: openrc.clone() }))
}

pub async fn reset_totp(control: &Control, UserArgs { user, domain }: UserArgs) -> Result<Output, CliError> {
    let service = service(control);
    let reset = service.change_as_operator(|draft| {
        let state = draft.state();
        let found = domain_by_name(state, &domain).and_then(|domain| user_by_name(state, &domain.id, &user));
        let found =
            found.ok_or_else(|| Fault::new(404, format!("there is no user {user:?} in the domain {domain:?}")))?;
        totp::disable(draft, &found.id)
    });
    reset.await.map_err(refusal)?;
    Ok(Output::new(format!("{user} can sign in with the password alone"), ResetTotpJson { user, domain }))
}

/// Returns the records of the identity service, which need no running API.
pub fn service(control: &Control) -> Arc<Service> {
    Service::new(Arc::new(control.clone()))
}

pub fn refusal(Fault { code, message: what }: Fault) -> CliError {
    match code {
        400 => CliError::Usage { what },
        404 => CliError::NotFound { what },
        500.. => CliError::Unavailable { what },
        _ => CliError::Precondition { what },
    }
}

/// The API's own certificate cannot do this.
async fn authorize(config: &ApiConfig, keyring: &Keyring, password: &str) -> Result<(), CliError> {
    let control = cluster::connect(config.mds.clone(), Some(&keyring.path(Role::Admin)))?;
    Ok(administrators::authorize(&control, &Administrator::new(DEFAULT_DOMAIN, FIRST_USER, password)?).await?)
}

#[derive(Serialize)]
struct RestoredAdminJson {
    openrc: PathBuf,
}

#[derive(Serialize)]
struct ResetTotpJson {
    user: String,
    domain: String,
}
