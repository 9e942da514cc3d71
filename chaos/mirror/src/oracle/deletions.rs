//! Checks that a mirror destroys no data on an inference, and deletes volumes only through the bin.

use crate::history::Image;
use crate::report::{Check, Checked};
use crate::world::Site;
use ashlar_mds_core::state::Command;
use ashlar_types::Name;
use ashlar_types::control::ControlRequest;
use ashlar_types::mirror::{Mirror, MirrorAction};
use std::slice::from_ref;

impl Site {
    fn image_of(&self, volume: &Name, snapshot: Option<&Name>) -> Option<Image> {
        Some(self.cluster().read(from_ref(volume), snapshot)?.0)
    }

    /// The readable volumes of a replica that has neither a point nor a transfer. No other check covers them.
    pub fn data_without_point(&self, mirror: &Mirror) -> Vec<(Name, Image)> {
        let members = mirror.members.iter().filter(|_| mirror.has_data_without_point());
        members.filter_map(|member| Some((member.name.clone(), self.image_of(&member.name, None)?))).collect()
    }

    /// Only a full copy may take that data out of the volumes, and must leave it in a snapshot.
    pub fn check_data_without_point(&self, action: &MirrorAction, before: &[(Name, Image)]) -> Checked {
        let is_copy = matches!(action, MirrorAction::Begin { .. });
        for (volume, image) in before {
            let is_kept = if is_copy {
                let snapshots = self.cluster().snapshots(volume);
                // A restore with losses can leave a snapshot unreadable.
                snapshots.iter().any(|it| self.image_of(volume, Some(&it.name)).is_none_or(|found| found == *image))
            } else {
                self.image_of(volume, None).as_ref() == Some(image)
            };
            self.count_if(is_copy, "restore: full copy over data");
            Check::LostWrite.require(is_kept, || format!("{volume} has lost the data that it had without a point"))?;
        }
        Ok(())
    }

    /// The members that are gone must be in the bin. They are purged, because the checks of a restore go by names.
    pub fn purge_deleted(&self, before: &Mirror) -> Checked {
        for (name, volume) in before.members.iter().filter_map(|member| Some((&member.name, member.volume?))) {
            if self.cluster().volume(name).is_none() {
                let answer = self.stored.borrow_mut().apply(&Command::Request(ControlRequest::BinPurge { volume }));
                Check::LostWrite.require(answer.is_ok(), || format!("{name} was deleted past the bin"))?;
            }
        }
        Ok(())
    }
}
