//! Watches the volumes that have several keys (core/volume/keyring.rs), because no report tells of an expired undo snapshot.

use super::Service;
use crate::core::volume::keyring::{self, Keyring, Stacks};
use crate::core::{Document, State, Volume, report};
use ashlar_types::Name;
use ashlar_types::control::{ControlRequest, SnapshotInfo};
use ashlar_wire_control::ControlClientError;

impl Service {
    pub(super) async fn stacks(&self, volume: &Name) -> Result<Stacks, ControlClientError> {
        // In this order, a snapshot that is taken in between is still part of the volume's stack.
        let list = ControlRequest::SnapshotList { volume: Some(volume.clone()) };
        let snapshots = self.cluster().call::<Vec<SnapshotInfo>>(list).await?;
        Ok(Stacks { live: ashlar_ops::volume(self.cluster(), volume).await?.layers, snapshots })
    }

    pub(super) async fn maintain_keyrings(&self) {
        loop {
            tokio::time::sleep(self.pace.look_every).await;
            let ids: Vec<String> = self.look(|state| state.all::<Keyring>().map(|ring| ring.id().to_owned()).collect());
            for id in ids {
                self.maintain_keyring(&id).await;
            }
        }
    }

    /// Whatever fails is tried again in the next round.
    async fn maintain_keyring(&self, id: &str) {
        let records = |state: &State| state.get::<Volume>(id).cloned().zip(state.get::<Keyring>(id).cloned());
        let Some(seen) = self.look(records) else { return };
        let Ok(stacks) = self.stacks(&seen.0.cluster_name).await else { return };
        let step = self.commit(|draft| {
            // Otherwise the stacks may be from the other side of a revert.
            if report::oldest(draft.state()).is_none() && records(draft.state()).as_ref() == Some(&seen) {
                keyring::follow(draft, id, &stacks, false);
            }
            Ok((!draft.is_empty()).then_some(()))
        });
        let _ = ashlar_wire_control::on_behalf_of("itself".to_owned(), step).await;
    }
}
