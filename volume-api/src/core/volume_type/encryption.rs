//! How volumes of a type are to be encrypted. Who does that is said in core/volume/encryption.rs.

use super::{VolumeType, change};
use crate::core::volume::check_text;
use crate::core::{Draft, Fault, State, Time};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub const KEY_SIZE_MAX: u64 = 0x7FFF_FFFF;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Encryption {
    pub id: String,
    /// A class of os-brick, `luks`.
    pub provider: String,
    pub control_location: ControlLocation,
    pub cipher: Option<String>,
    /// Bits.
    pub key_size: Option<u64>,
    pub created_at: Time,
    #[serde(default)]
    pub updated_at: Option<Time>,
}

/// Who encrypts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ControlLocation {
    /// The compute host.
    FrontEnd,
    BackEnd,
}

/// What has to be the same for who is to read what was encrypted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scheme {
    provider: String,
    control_location: ControlLocation,
    cipher: Option<String>,
    /// Bits.
    key_size: Option<u64>,
}

impl Scheme {
    /// `aes`, of `aes-xts-plain64`.
    pub fn algorithm(&self) -> Option<&str> {
        self.cipher.as_deref()?.split('-').next().filter(|algorithm| !algorithm.is_empty())
    }

    /// `None`: it doesn't say enough for a key.
    pub fn key_bytes(&self) -> Option<usize> {
        self.algorithm()?;
        let bits = self.key_size.filter(|bits| *bits > 0 && bits % 8 == 0)?;
        usize::try_from(bits / 8).ok()
    }
}

impl Encryption {
    pub fn scheme(&self) -> Scheme {
        Scheme {
            provider: self.provider.clone(),
            control_location: self.control_location,
            cipher: self.cipher.clone(),
            key_size: self.key_size,
        }
    }
}

/// `None` leaves what is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UpdateEncryption {
    pub provider: Option<String>,
    pub control_location: Option<ControlLocation>,
    pub cipher: Option<Option<String>>,
    pub key_size: Option<Option<u64>>,
}

fn must_be_unused(state: &State, volume_type: &VolumeType, verb: &str) -> Result<(), Fault> {
    match volume_type.is_in_use(state) {
        true => Err(Fault::bad_request(format!("Cannot {verb} encryption specs. Volume type in use."))),
        false => Ok(()),
    }
}

fn put(encryption: &mut Encryption, update: &UpdateEncryption) -> Result<(), Fault> {
    let UpdateEncryption { provider, control_location, cipher, key_size } = update.clone();
    [provider.as_deref(), cipher.as_ref().and_then(Option::as_deref)].into_iter().flatten().try_for_each(check_text)?;
    if key_size.flatten().is_some_and(|bits| bits > KEY_SIZE_MAX) {
        return Err(Fault::bad_request(format!("key_size must be <= {KEY_SIZE_MAX}")));
    }
    encryption.provider = provider.unwrap_or_else(|| encryption.provider.clone());
    encryption.control_location = control_location.unwrap_or(encryption.control_location);
    encryption.cipher = cipher.unwrap_or_else(|| encryption.cipher.clone());
    encryption.key_size = key_size.unwrap_or(encryption.key_size);
    Ok(())
}

/// `id`: of the encryption.
pub fn create_encryption(
    draft: &mut Draft<'_>,
    type_id: &str,
    id: Uuid,
    provider: &str,
    control_location: ControlLocation,
    others: &UpdateEncryption,
) -> Result<Encryption, Fault> {
    let mut encryption = Encryption {
        id: id.to_string(),
        provider: provider.to_owned(),
        control_location,
        cipher: None,
        key_size: None,
        created_at: draft.now(),
        updated_at: None,
    };
    check_text(provider)?;
    put(&mut encryption, others)?;
    change::<VolumeType>(draft, type_id, |state, volume_type| {
        must_be_unused(state, volume_type, "create")?;
        if volume_type.encryption.is_some() {
            return Err(Fault::bad_request(format!("Volume type encryption for type {type_id} already exists.")));
        }
        volume_type.encryption = Some(encryption.clone());
        Ok(())
    })?;
    Ok(encryption)
}

pub fn no_encryption(type_id: &str) -> Fault {
    Fault::new(404, format!("Volume type encryption for type {type_id} does not exist."))
}

pub fn update_encryption(draft: &mut Draft<'_>, type_id: &str, update: &UpdateEncryption) -> Result<Encryption, Fault> {
    let now = draft.now();
    let changed = change::<VolumeType>(draft, type_id, |state, volume_type| {
        must_be_unused(state, volume_type, "update")?;
        let encryption = volume_type.encryption.as_mut().ok_or_else(|| no_encryption(type_id))?;
        encryption.updated_at = Some(now);
        put(encryption, update)
    })?;
    changed.encryption.ok_or_else(|| no_encryption(type_id))
}

pub fn delete_encryption(draft: &mut Draft<'_>, type_id: &str) -> Result<(), Fault> {
    change::<VolumeType>(draft, type_id, |state, volume_type| {
        must_be_unused(state, volume_type, "delete")?;
        volume_type.encryption.take().map(|_| ()).ok_or_else(|| no_encryption(type_id))
    })?;
    Ok(())
}
