//! CreateVolume: empty, from a snapshot, or as a clone.

use super::Controller;
use super::names::set_given_name;
use super::placement::{PROTOCOL_KEY, PROTOCOL_PARAMETER, class_fabric, encrypts, volume_fabric};
use super::volume::{ENCRYPTED, content_source};
use crate::Result;
use crate::access::Access;
use crate::api::{Snapshot, Type, Volume};
use crate::proto::{CreateVolumeRequest, CreateVolumeResponse, Topology, VolumeContentSource};
use crate::request::{GIB, check_name, check_parameters, missing, required};
use crate::wait::unfinished;
use serde_json::json;
use tonic::{Code, Status};

impl Controller {
    pub(crate) fn create_volume(&self, request: CreateVolumeRequest) -> Result<CreateVolumeResponse> {
        check_name(&request.name)?;
        check_parameters(&request.mutable_parameters, &[])?;
        request.capacity_range.unwrap_or_default().check()?;
        if request.volume_capabilities.is_empty() {
            return Err(missing("volume_capabilities"));
        }
        let _lock = self.locks.take("volume", &request.name)?;
        let volume_type = self.volume_type(&request.parameters)?;
        let existing = self.named::<Volume>(&request.name)?;
        let unsupported = if existing.is_empty() { Code::InvalidArgument } else { Code::AlreadyExists };
        for capability in &request.volume_capabilities {
            Access::parse_for(capability, volume_type.is_multiattach(), unsupported)?;
        }
        let volume = match existing.first() {
            Some(volume) => {
                check_same(volume, &request, &volume_type)?;
                self.finish_volume(&volume.header.id)?
            }
            None => self.new_volume(&request, &volume_type)?,
        };
        Ok(CreateVolumeResponse { volume: Some(self.describe(&volume)) })
    }

    fn new_volume(&self, request: &CreateVolumeRequest, volume_type: &Type) -> Result<Volume> {
        let mut fields = json!({ "volume_type": volume_type.id });
        let claim = ["csi.storage.k8s.io/pvc/namespace", "csi.storage.k8s.io/pvc/name"];
        set_given_name(&mut fields, &claim.map(|key| request.parameters.get(key)));
        if encrypts(&request.parameters)? {
            // An API that does not know the field refuses the request.
            fields["ashlar:encrypt"] = true.into();
        }
        if let Some(protocol) = request.parameters.get(PROTOCOL_PARAMETER) {
            fields["metadata"][PROTOCOL_KEY] = protocol.as_str().into();
        }
        let mut minimum = 1;
        if let Some(source) = &request.volume_content_source {
            minimum = self.source_size(source)?;
            fields["snapshot_id"] = json!(source.snapshot.as_ref().map(|source| &source.id));
            fields["source_volid"] = json!(source.volume.as_ref().map(|source| &source.id));
        }
        let range = request.capacity_range.unwrap_or_default();
        if range.required_bytes > 0 && range.gib(1)? < minimum {
            return Err(Status::out_of_range(format!("the volume must be as large as its source, {minimum} GiB")));
        }
        let size = range.gib(minimum)?;
        self.check_size(size)?;
        fields["size"] = size.into();
        let mut failure = Status::resource_exhausted("the volume type is not available in any of the requested zones");
        for zone in self.candidate_zones(request, volume_type)? {
            fields["availability_zone"] = zone.into();
            let id =
                self.create_pending::<Volume>(&request.name, fields.clone()).map_err(|error| match error.code() {
                    // The source is ready, so the type's own rules have refused it.
                    Code::FailedPrecondition => Status::invalid_argument(error.message()),
                    _ => error,
                })?;
            match self.finish_volume(&id) {
                Err(error) if error.code() == Code::ResourceExhausted => failure = error,
                result => return result,
            }
        }
        Err(failure)
    }

    /// The zones to try in turn. `None` leaves the choice to the API.
    fn candidate_zones(&self, request: &CreateVolumeRequest, volume_type: &Type) -> Result<Vec<Option<String>>> {
        let Some(wanted) = &request.accessibility_requirements else { return Ok(vec![None]) };
        let is_free = wanted.requisite.is_empty();
        if !is_free && !wanted.preferred.iter().all(|topology| wanted.requisite.contains(topology)) {
            return Err(Status::invalid_argument("each preferred topology must also be requisite"));
        }
        let zones = self.served_zones(volume_type, &[&wanted.preferred[..], &wanted.requisite[..]].concat())?;
        Ok(zones.into_iter().map(Some).chain(is_free.then_some(None)).collect())
    }

    fn source_size(&self, source: &VolumeContentSource) -> Result<i64> {
        let (is_ready, size, status) = match (&source.snapshot, &source.volume) {
            (Some(source), None) => {
                let snapshot: Snapshot = self.api.settled(required("snapshot_id", &source.id)?)?;
                (snapshot.is_ready(), snapshot.size, snapshot.header.status)
            }
            (None, Some(source)) => {
                let volume = self.usable_volume(required("volume_id", &source.id)?)?;
                (volume.is_ready(), volume.size, volume.header.status)
            }
            _ => return Err(missing("either a snapshot or a volume in volume_content_source")),
        };
        if is_ready { Ok(size) } else { Err(Status::failed_precondition(format!("the source's status is {status}"))) }
    }

    fn finish_volume(&self, id: &str) -> Result<Volume> {
        let volume: Volume = self.api.settled(id).map_err(unfinished)?;
        // A project cannot see beforehand whether a type is encrypted.
        if volume.encrypted && volume.header.is_pending() {
            self.api.delete::<Volume>(id).map_err(unfinished)?;
            return Err(Status::invalid_argument(ENCRYPTED));
        }
        self.confirm(&volume)?;
        Ok(volume)
    }
}

fn check_same(volume: &Volume, request: &CreateVolumeRequest, volume_type: &Type) -> Result<()> {
    let requisite = request.accessibility_requirements.as_ref().map_or(&[][..], |wanted| &wanted.requisite);
    let properties = [
        ("size", request.capacity_range.unwrap_or_default().contains(volume.size.saturating_mul(GIB))),
        ("type", volume.volume_type_id.as_ref() == Some(&volume_type.id)),
        ("encryption", volume.is_encrypted_by_cluster || !encrypts(&request.parameters)?),
        ("protocol", volume_fabric(volume)? == class_fabric(&request.parameters)?),
        ("source", content_source(volume) == request.volume_content_source),
        ("zone", requisite.is_empty() || requisite.contains(&Topology::of_zone(&volume.availability_zone))),
    ];
    match properties.iter().find(|(_, is_same)| !is_same) {
        Some((what, _)) => Err(Status::already_exists(format!("volume {:?} exists with another {what}", request.name))),
        None => Ok(()),
    }
}
