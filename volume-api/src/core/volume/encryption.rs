//! Which key a volume has. The host that uses it encrypts with that (control location `front-end`): the cluster gets and keeps what is encrypted already.
//! So what a volume begins with has to be encrypted as its type says, and no change of its type changes that.

use super::Volume;
use crate::core::secret::{self, Holder, Owner};
use crate::core::volume_type::{ControlLocation, VolumeType};
use crate::core::{Draft, Fault};

/// What a new volume holds at first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Beginning {
    #[default]
    Nothing,
    Plain,
    /// With the key of this id.
    Encrypted(String),
}

impl Beginning {
    /// `key`: of data that there are.
    pub fn of(key: Option<&str>) -> Beginning {
        key.map_or(Beginning::Plain, |key| Beginning::Encrypted(key.to_owned()))
    }
}

impl Volume {
    /// For a key of its own.
    pub(in crate::core) fn holder<'a>(&'a self, key_id: &'a str) -> Holder<'a> {
        let owner = Some(Owner::Volume(self.id.clone()));
        Holder { id: key_id, project_id: &self.project_id, user_id: &self.user_id, owner }
    }
}

/// Makes the key of a new volume, and returns its id. `None`: the volume isn't encrypted.
pub(super) fn give_key(
    draft: &mut Draft<'_>,
    volume: &Volume,
    volume_type: &VolumeType,
    beginning: &Beginning,
) -> Result<Option<String>, Fault> {
    let name = &volume_type.name;
    let unlike = |how: &str| {
        Fault::bad_request(format!(
            "Invalid input received: Invalid volume_type provided: {name} (requested type is not compatible: the \
             source is {how})."
        ))
    };
    let Some(encryption) = &volume_type.encryption else {
        return match beginning {
            Beginning::Encrypted(_) => Err(unlike("encrypted")),
            Beginning::Nothing | Beginning::Plain => Ok(None),
        };
    };
    if encryption.control_location == ControlLocation::BackEnd {
        return Err(Fault::bad_request(format!(
            "Invalid volume type: type {name} requires back-end encryption, which is not supported. Use front-end \
             encryption by the compute service."
        )));
    }
    if volume_type.is_multiattach() {
        return Err(Fault::bad_request("Invalid volume: Multiattach cannot be used with encrypted volumes."));
    }
    let (holder, scheme) = (volume.holder(&volume.id), encryption.scheme());
    match beginning {
        Beginning::Nothing => secret::make_key(draft, &holder, scheme)?,
        Beginning::Plain => return Err(unlike("not encrypted")),
        Beginning::Encrypted(key) => {
            if secret::scheme_of(draft.state(), key).is_some_and(|of_key| *of_key != scheme) {
                return Err(unlike("encrypted with different settings"));
            }
            secret::copy_key(draft, key, &holder, Some(scheme))?;
        }
    }
    Ok(Some(volume.id.clone()))
}

/// Otherwise all data would have to be written anew by somebody who has the keys.
pub(super) fn must_stay_as_it_is(old_type: Option<&VolumeType>, new_type: &VolumeType) -> Result<(), Fault> {
    let scheme = |of: &VolumeType| of.encryption.as_ref().map(|encryption| encryption.scheme());
    if new_type.encryption.is_some() && new_type.is_multiattach() {
        return Err(Fault::bad_request(
            "Invalid input received: Retype requested both encryption and multi-attach, which is not supported.",
        ));
    }
    match old_type.and_then(scheme) == scheme(new_type) {
        true => Ok(()),
        false => Err(Fault::bad_request(format!(
            "Invalid input received: type {} has different encryption settings, and a retype cannot change a volume's \
             encryption. Copy the data to a new volume.",
            new_type.name
        ))),
    }
}
