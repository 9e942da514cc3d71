//! Extra specs: what volumes of a type are to be. Those without a scope, or with `capabilities:`, are compared with what pools can do
//! (`core::scheduler`); the others below are read here.
//! - `multiattach`: `<is> True`
//! - `ashlar:provision`: `thin`, `lazy` or `eager`; without it `provisioning:type`: `thick` is as `lazy`
//! - `ashlar:sector_size`: `512` or `4096`
//! - `ashlar:encrypt`: `true` or `false`
//! - `provisioning:min_vol_size`, `provisioning:max_vol_size`: GiB
//! - `RESKEY:availability_zones`: `az1,az2`
//! - `ashlar:replication_*`: see core/replication/specs.rs

use super::{VolumeType, change};
use crate::core::metadata::is_key;
use crate::core::{Draft, Fault, replication};
use ashlar_types::SectorSize;
use ashlar_types::control::Provision;
use std::collections::BTreeMap;

/// A value may be null, which means nothing but is told as it was set.
pub type Specs = BTreeMap<String, Option<String>>;

pub(super) const MULTIATTACH: &str = "multiattach";
pub(super) const CACHEABLE: &str = "cacheable";
const PROVISION: &str = "ashlar:provision";
const PROVISIONING_TYPE: &str = "provisioning:type";
const SECTOR_SIZE: &str = "ashlar:sector_size";
const ENCRYPT: &str = "ashlar:encrypt";
const MIN_SIZE: &str = "provisioning:min_vol_size";
const MAX_SIZE: &str = "provisioning:max_vol_size";
const ZONES: &str = "RESKEY:availability_zones";
pub(super) const IS_TRUE: &str = "<is> True";

/// All that who is no administrator sees.
const USER_VISIBLE: [&str; 3] = [ZONES, MULTIATTACH, "replication_enabled"];

impl VolumeType {
    pub fn specs_for(&self, is_admin: bool) -> Specs {
        let visible = |key: &str| is_admin || USER_VISIBLE.contains(&key);
        self.extra_specs.iter().filter(|(key, _)| visible(key)).map(|(k, v)| (k.clone(), v.clone())).collect()
    }
}

/// `with_spaces`: keys may have spaces and slashes, as when a type is made.
pub(super) fn check_specs(specs: &Specs, with_spaces: bool) -> Result<(), Fault> {
    let others = if with_spaces { "-_:. /" } else { "-_:." };
    for (key, value) in specs {
        if !is_key(key, others) {
            return Err(Fault::bad_request(format!(
                "Invalid input for field/attribute extra_specs. Value: {key:.100}. A key must have 1 to 255 letters, \
                 digits and '{others}'."
            )));
        }
        let Some(value) = value else { continue };
        if value.chars().count() > 255 {
            return Err(Fault::bad_request(format!(
                "Invalid input for field/attribute {key}. It has more than 255 characters."
            )));
        }
        check_value(key, value)?;
    }
    let is_true = |key: &str| specs.get(key).and_then(Option::as_deref) == Some(IS_TRUE);
    match is_true(MULTIATTACH) && is_true(CACHEABLE) {
        true => Err(Fault::bad_request("cacheable cannot be set with multiattach.")),
        false => Ok(()),
    }
}

/// What is read here must be readable: it would only be noticed when somebody makes a volume.
fn check_value(key: &str, value: &str) -> Result<(), Fault> {
    let (is_right, expected) = match key {
        PROVISION => (provision_of(value).is_some(), "thin, lazy or eager"),
        SECTOR_SIZE => (value.trim().parse::<SectorSize>().is_ok(), "512 or 4096"),
        ENCRYPT => (flag_of(value).is_some(), "true or false"),
        MIN_SIZE | MAX_SIZE => (value.is_empty() || value.trim().parse::<u64>().is_ok(), "a number of GiB"),
        _ => return replication::check_spec(key, value),
    };
    if is_right { Ok(()) } else { Err(Fault::bad_request(format!("Invalid input: {key} must be {expected}."))) }
}

fn provision_of(word: &str) -> Option<Provision> {
    match word {
        "thin" => Some(Provision::Thin),
        "lazy" => Some(Provision::Lazy),
        "eager" => Some(Provision::Eager),
        _ => None,
    }
}

/// Also accepts the form of Cinder's capabilities, as in `<is> True`.
fn flag_of(word: &str) -> Option<bool> {
    word.trim().trim_start_matches("<is>").trim().to_ascii_lowercase().parse().ok()
}

/// Volumes keep what their type says, so it doesn't change below them.
fn must_be_unused(draft: &Draft<'_>, id: &str) -> Result<(), Fault> {
    match draft.find::<VolumeType>(id)?.is_in_use(draft.state()) {
        true => Err(Fault::bad_request("Volume Type is currently in use.")),
        false => Ok(()),
    }
}

/// Adds to them, or replaces the values of those that are there.
pub fn set_specs(draft: &mut Draft<'_>, id: &str, specs: &Specs) -> Result<(), Fault> {
    must_be_unused(draft, id)?;
    check_specs(specs, false)?;
    change::<VolumeType>(draft, id, |_, volume_type| {
        volume_type.extra_specs.extend(specs.clone());
        check_specs(&volume_type.extra_specs, true)
    })?;
    Ok(())
}

pub fn unset_spec(draft: &mut Draft<'_>, id: &str, key: &str) -> Result<(), Fault> {
    must_be_unused(draft, id)?;
    change::<VolumeType>(draft, id, |_, volume_type| match volume_type.extra_specs.remove(key) {
        Some(_) => Ok(()),
        None => Err(no_such_spec(id, key)),
    })?;
    Ok(())
}

pub fn no_such_spec(id: &str, key: &str) -> Fault {
    Fault::new(404, format!("Volume Type {id} has no extra specs with key {key:.255}."))
}

/// How the space of its volumes is kept.
pub fn provision(volume_type: &VolumeType) -> Provision {
    let own = volume_type.spec(PROVISION).and_then(provision_of);
    own.unwrap_or(match volume_type.spec(PROVISIONING_TYPE) {
        Some("thick") => Provision::Lazy,
        _ => Provision::Thin,
    })
}

/// The same as long as a volume reads from another one: zeroes would hide that, so they are written when it has all of its own.
pub fn provision_at_first(volume_type: &VolumeType) -> Provision {
    match provision(volume_type) {
        Provision::Thin => Provision::Thin,
        Provision::Lazy | Provision::Eager => Provision::Lazy,
    }
}

/// Whether the cluster encrypts its volumes. This is independent of the type's `encryption`, which hosts perform.
pub fn encrypts(volume_type: &VolumeType) -> bool {
    volume_type.spec(ENCRYPT).and_then(flag_of) == Some(true)
}

fn sector_size(volume_type: &VolumeType) -> Option<SectorSize> {
    volume_type.spec(SECTOR_SIZE)?.trim().parse().ok()
}

/// Whether its new volumes get 4096-byte sectors, unless they are copies.
pub fn is_4kn(volume_type: &VolumeType) -> bool {
    sector_size(volume_type) == Some(SectorSize::Bytes4096)
}

/// Data keeps its sector size, so it cannot pass from the type `old` to one that demands another.
pub fn check_sector_size(old: Option<&VolumeType>, new: &VolumeType) -> Result<(), Fault> {
    let present = old.and_then(sector_size).unwrap_or_default();
    match sector_size(new) {
        Some(wanted) if wanted != present => Err(Fault::bad_request(format!(
            "Invalid input: volume type '{}' has {wanted}-byte sectors, and the data comes from a type with \
             {present}-byte sectors. The sector size of existing data cannot change; choose another type.",
            new.name
        ))),
        _ => Ok(()),
    }
}

/// Where its volumes may be; `None`: anywhere.
pub fn zones(volume_type: &VolumeType) -> Option<Vec<&str>> {
    let zones = volume_type.spec(ZONES)?.split(',').map(str::trim).filter(|zone| !zone.is_empty());
    Some(zones.collect::<Vec<&str>>()).filter(|zones| !zones.is_empty())
}

/// Whether the type has volumes of this size, in GiB.
pub fn check_volume_size(volume_type: &VolumeType, size: u64) -> Result<(), Fault> {
    let bound = |key: &str| volume_type.spec(key).and_then(|value| value.trim().parse::<u64>().ok());
    let name = &volume_type.name;
    let refusal = |what: String| {
        Err(Fault::bad_request(format!(
            "Invalid input received: Specified volume size of '{size}' is {what} for volume type '{name}'."
        )))
    };
    match (bound(MIN_SIZE), bound(MAX_SIZE)) {
        (Some(min), _) if size < min => refusal(format!("less than the minimum required size of '{min}'")),
        (_, Some(max)) if size > max => refusal(format!("greater than the maximum allowable size of '{max}'")),
        _ => Ok(()),
    }
}
