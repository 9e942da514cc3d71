//! One volume or snapshot for each CSI name, although the volume API allows duplicate names.
//!
//! The request of a killed controller can arrive after its successor has repeated it. A resource is therefore marked as
//! pending until just before its id is returned. A pending one has never been used, so it is safe to delete.

use super::Controller;
use crate::Result;
use crate::api::{Header, Resource, optional};
use crate::wait::unfinished;
use serde_json::Value;
use tonic::Status;

const NAME_KEY: &str = "csi.name";
const PENDING_KEY: &str = "csi.pending";
const GIVEN_NAME_KEY: &str = "ashlar.given_name";

/// Stores the name of the claim or VolumeSnapshot for operators. The sidecars send it with `--extra-create-metadata`.
pub(super) fn set_given_name(fields: &mut Value, parts: &[Option<&String>]) {
    let parts: Vec<&str> = parts.iter().flatten().map(|part| part.as_str()).collect();
    if !parts.is_empty() {
        fields["metadata"][GIVEN_NAME_KEY] = format!("{:.255}", parts.join("/")).into();
    }
}

impl Header {
    pub fn is_pending(&self) -> bool {
        self.metadata.contains_key(PENDING_KEY)
    }
}

impl Controller {
    /// The resources of this name, pending ones last.
    pub(super) fn named<R: Resource + AsRef<Header>>(&self, name: &str) -> Result<Vec<R>> {
        // The API trims display names, so the metadata has the exact one.
        let mut found: Vec<R> = self.api.list(Some(("name", name.trim())))?;
        found.retain(|one| one.as_ref().metadata.get(NAME_KEY).is_some_and(|own| own == name));
        found.sort_by_key(|one| one.as_ref().is_pending());
        Ok(found)
    }

    pub(super) fn create_pending<R: Resource>(&self, name: &str, mut fields: Value) -> Result<String> {
        fields["name"] = name.trim().into();
        fields["metadata"][NAME_KEY] = name.into();
        fields["metadata"][PENDING_KEY] = "true".into();
        self.api.create::<R>(fields)
    }

    /// Completes a creation. A failed resource is deleted, because Kubernetes never learns its id.
    pub(super) fn confirm<R: Resource + AsRef<Header>>(&self, resource: &R) -> Result<()> {
        let header = resource.as_ref();
        self.delete_duplicates(resource).map_err(unfinished)?;
        if !header.is_pending() {
            return Ok(());
        }
        if header.status == "error" {
            let reason = self.api.failure(&header.id);
            self.api.delete::<R>(&header.id).map_err(unfinished)?;
            return Err(Status::resource_exhausted(format!("cannot create the {}: {reason}", R::KIND)));
        }
        self.api.remove_metadata::<R>(&header.id, PENDING_KEY).map_err(unfinished)
    }

    pub(super) fn delete_duplicates<R: Resource + AsRef<Header>>(&self, resource: &R) -> Result<()> {
        let own = resource.as_ref();
        let Some(name) = own.metadata.get(NAME_KEY) else { return Ok(()) };
        for other in self.named::<R>(name)?.iter().map(R::as_ref) {
            if other.id != own.id && other.is_pending() && optional(self.api.settled::<R>(&other.id))?.is_some() {
                self.api.delete::<R>(&other.id)?;
            }
        }
        Ok(())
    }
}
