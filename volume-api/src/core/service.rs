//! Services, as Cinder's administrators know them: the scheduler, a volume backend `ashlar@POOL` for each pool, and that of backups. What is up is found out
//! by asking (service/backends.rs); here is what administrators say of it.
//! A disabled backend takes no new volumes. One that is frozen doesn't either, and its volumes and snapshots stay.

use super::{Document, Draft, Fault, State, Time};
use ashlar_types::Name;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Of all services: they are everywhere and nowhere.
pub const HOST: &str = "ashlar";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Binary {
    Scheduler,
    Volume,
    Backup,
}

impl Binary {
    /// As Cinder's programs are called.
    pub fn word(self) -> &'static str {
        match self {
            Binary::Scheduler => "cinder-scheduler",
            Binary::Volume => "cinder-volume",
            Binary::Backup => "cinder-backup",
        }
    }
}

/// `ashlar@POOL`
pub fn backend(pool: &str) -> String {
    format!("{HOST}@{pool}")
}

/// A service that there is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Running {
    pub binary: Binary,
    pub host: String,
    /// Of a backend.
    pub pool: Option<Name>,
    /// The availability zones that it serves, its own first; never empty.
    pub zones: Vec<String>,
    pub is_up: bool,
}

impl Running {
    /// `host`, `host@backend`: a host stands for all its backends.
    pub fn is_on(&self, host: &str) -> bool {
        self.host.strip_prefix(host).is_some_and(|rest| rest.is_empty() || rest.starts_with('@'))
    }
}

/// What administrators have said of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Setting {
    /// `BINARY:HOST`
    id: String,
    pub is_disabled: bool,
    pub disabled_reason: Option<String>,
    pub is_frozen: bool,
    pub changed_at: Time,
}

impl Document for Setting {
    const KIND: &'static str = "service-setting";
    const NAME: &'static str = "Service";
    fn id(&self) -> &str {
        &self.id
    }
}

fn id(binary: Binary, host: &str) -> String {
    format!("{}:{host}", binary.word())
}

pub fn setting<'a>(state: &'a State, service: &Running) -> Option<&'a Arc<Setting>> {
    state.get::<Setting>(&id(service.binary, &service.host))
}

/// `host`: `ashlar@POOL`, or `ashlar@POOL#POOL` as volumes say it.
pub fn is_disabled(state: &State, host: &str) -> bool {
    let backend = host.split('#').next().unwrap_or(host);
    state.get::<Setting>(&id(Binary::Volume, backend)).is_some_and(|setting| setting.is_disabled || setting.is_frozen)
}

/// For what changes how much there is in a pool: snapshots, and the end of volumes. Volumes that are there may grow.
pub fn must_not_be_frozen(state: &State, pool: &str) -> Result<(), Fault> {
    let setting = state.get::<Setting>(&id(Binary::Volume, &backend(pool)));
    match setting.is_some_and(|setting| setting.is_frozen) {
        true => Err(Fault::bad_request(
            "Invalid input received: Modification operations are not allowed on frozen storage backends.",
        )),
        false => Ok(()),
    }
}

/// Keeps a backend disabled or frozen when its pool is renamed, and drops any setting that a deleted pool left under the new name.
pub(super) fn rename_backend(draft: &mut Draft<'_>, from: &Name, to: &Name) {
    let [from, to] = [from, to].map(|pool| id(Binary::Volume, &backend(pool.as_str())));
    draft.delete::<Setting>(&from);
    match draft.state().get::<Setting>(&from) {
        Some(setting) => draft.put(&Setting { id: to, ..(**setting).clone() }),
        None => draft.delete::<Setting>(&to),
    }
}

/// Disabled, it makes and restores no backups.
pub fn must_make_backups(state: &State) -> Result<(), Fault> {
    let setting = state.get::<Setting>(&id(Binary::Backup, HOST));
    match setting.is_some_and(|setting| setting.is_disabled) {
        true => Err(Fault::unavailable("Service cinder-backup could not be found.")),
        false => Ok(()),
    }
}

/// What administrators change. Each variant leaves the rest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    Enable,
    Disable { reason: Option<String> },
    Freeze,
    Thaw,
}

pub fn change(draft: &mut Draft<'_>, service: &Running, change: &Change) -> Result<(), Fault> {
    let mut setting = setting(draft.state(), service).map_or_else(Setting::default, |setting| (**setting).clone());
    setting.id = id(service.binary, &service.host);
    setting.changed_at = draft.now();
    match change {
        Change::Enable => (setting.is_disabled, setting.disabled_reason) = (false, None),
        Change::Disable { reason } => (setting.is_disabled, setting.disabled_reason) = (true, reason.clone()),
        Change::Freeze | Change::Thaw => {
            let wanted = *change == Change::Freeze;
            if setting.is_frozen == wanted {
                let is = if wanted { "frozen already" } else { "not frozen" };
                return Err(Fault::bad_request(format!(
                    "Invalid input received: No service could be changed: {} is {is}.",
                    service.host
                )));
            }
            setting.is_frozen = wanted;
        }
    }
    draft.put(&setting);
    Ok(())
}
