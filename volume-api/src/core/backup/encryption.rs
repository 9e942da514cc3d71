//! Backups of encrypted volumes. They hold what the cluster has, which is encrypted, so each has a copy of the key, and who gets the data gets another.

use super::Backup;
use crate::core::secret::{self, Holder, Owner, Secret};
use crate::core::volume::keyring::{self, Stacks};
use crate::core::{Draft, Fault, Snapshot, State, Volume};

impl Backup {
    /// For its copy of a key.
    pub(super) fn holder(&self) -> Holder<'_> {
        let owner = Some(Owner::Backup(self.id.clone()));
        Holder { id: &self.id, project_id: &self.project_id, user_id: &self.user_id, owner }
    }

    /// It as it is kept. `None`: the backup isn't encrypted.
    pub fn key<'a>(&self, state: &'a State) -> Option<&'a Secret> {
        state.get::<Secret>(self.encryption_key_id.as_deref()?).map(|key| &**key)
    }
}

/// Whether a volume that is there can be read when it holds what the backup holds.
pub(super) fn check_restore(draft: &Draft<'_>, backup: &Backup, volume: &Volume) -> Result<(), Fault> {
    let state = draft.state();
    let refused = |why: &str| Err(Fault::bad_request(format!("Invalid volume: {why}")));
    let (of_backup, of_volume) = match (&backup.encryption_key_id, &volume.encryption_key_id) {
        (None, None) => return Ok(()),
        (Some(of_backup), Some(of_volume)) => (of_backup, of_volume),
        (Some(_), None) => return refused("the backup is encrypted, but the volume is not."),
        (None, Some(_)) => return refused("the volume is encrypted, but the backup is not."),
    };
    if secret::scheme_of(state, of_backup) != secret::scheme_of(state, of_volume) {
        return refused("the backup and the volume have different encryption settings.");
    }
    let is_same = secret::are_same(draft, of_backup, of_volume)?;
    if !is_same && state.of_parent::<Snapshot>(&volume.id).next().is_some() {
        return refused("its snapshots and the backup are encrypted with different keys.");
    }
    Ok(())
}

/// The key of a volume that holds now what the backup holds. `new`: the id of a copy, if it needs one.
/// The former key stays for the snapshots in `stacks`, which is `None` for a new volume.
pub fn key_after_restore(
    draft: &mut Draft<'_>,
    backup: &Backup,
    volume: &Volume,
    new: &str,
    stacks: Option<&Stacks>,
) -> Result<Option<String>, Fault> {
    if let (Some(of_backup), Some(of_volume)) = (&backup.encryption_key_id, &volume.encryption_key_id)
        && !secret::are_same(draft, of_backup, of_volume)?
    {
        secret::copy_key(draft, of_backup, &volume.holder(new), None)?;
        match stacks {
            Some(stacks) => keyring::replace(draft, &volume.id, stacks, of_volume, new),
            None => draft.delete::<Secret>(of_volume),
        }
        return Ok(Some(new.to_owned()));
    }
    Ok(volume.encryption_key_id.clone())
}
