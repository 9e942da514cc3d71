//! Where volumes can be created: types, zones and quotas.

use super::Controller;
use crate::access::Access;
use crate::api::{Type, Volume};
use crate::proto::{GetCapacityRequest, GetCapacityResponse, Int64Value, Mode, Topology, VolumeCapability};
use crate::request::{GIB, check_parameters};
use crate::{Map, Result, ZONE_KEY};
use ashlar_types::nvme::Fabric;
use serde_json::Value;
use tonic::{Code, Status};

const TYPE_PARAMETER: &str = "type";
const ENCRYPTED_PARAMETER: &str = "encrypted";
pub const PROTOCOL_PARAMETER: &str = "protocol";
/// Keeps the parameter in a volume's metadata, because later calls do not get the storage class.
pub const PROTOCOL_KEY: &str = "csi.protocol";
const VOLUME_SIZE_QUOTA: &str = "per_volume_gigabytes";

struct Quotas(Value);

impl Quotas {
    fn remaining(&self, name: &str) -> i64 {
        let limit = self.0[name]["limit"].as_i64().filter(|limit| *limit >= 0);
        limit.map_or(i64::MAX, |limit| (limit - self.0[name]["in_use"].as_i64().unwrap_or(0)).max(0))
    }
}

impl Controller {
    /// Reports the remaining quota, because a project cannot see the free space of pools.
    pub(crate) fn get_capacity(&self, request: GetCapacityRequest) -> Result<GetCapacityResponse> {
        let volume_type = self.volume_type(&request.parameters)?;
        let is_supported = |capability: &VolumeCapability| {
            // external-provisioner asks without an access mode.
            capability.access_mode.unwrap_or_default().mode() == Mode::Unknown
                || Access::parse_for(capability, volume_type.is_multiattach(), Code::InvalidArgument).is_ok()
        };
        let is_served = match request.accessible_topology.filter(|topology| !topology.segments.is_empty()) {
            Some(topology) => !self.served_zones(&volume_type, &[topology])?.is_empty(),
            None => true,
        };
        let quotas = self.quotas()?;
        let remaining =
            |name: &str| quotas.remaining(name).min(quotas.remaining(&format!("{name}_{}", volume_type.name)));
        let is_possible = is_served && remaining("volumes") > 0 && request.volume_capabilities.iter().all(is_supported);
        let gib = if is_possible { remaining("gigabytes").min(i64::MAX / GIB) } else { 0 };
        let maximum = Int64Value { value: gib.min(quotas.remaining(VOLUME_SIZE_QUOTA)) * GIB };
        Ok(GetCapacityResponse { available_capacity: gib * GIB, maximum_volume_size: Some(maximum) })
    }

    pub(super) fn check_size(&self, gib: i64) -> Result<()> {
        let maximum = self.quotas()?.remaining(VOLUME_SIZE_QUOTA);
        if gib > maximum {
            return Err(Status::out_of_range(format!("the project's quota limits a volume to {maximum} GiB")));
        }
        Ok(())
    }

    fn quotas(&self) -> Result<Quotas> {
        self.api.read(&format!("/os-quota-sets/{}?usage=true", self.api.0.project_id()), "quota_set").map(Quotas)
    }

    /// The type that a storage class selects.
    pub(super) fn volume_type(&self, parameters: &Map) -> Result<Type> {
        check_parameters(parameters, &[TYPE_PARAMETER, ENCRYPTED_PARAMETER, PROTOCOL_PARAMETER])?;
        class_fabric(parameters)?;
        encrypts(parameters)?;
        match parameters.get(TYPE_PARAMETER) {
            Some(name) => find_type(self.api.read("/types", "volume_types")?, name),
            None => self.api.read("/types/default", "volume_type"),
        }
    }

    /// The zones among `wanted` that the cluster has and the type allows, in their order and without repetition.
    pub(super) fn served_zones(&self, volume_type: &Type, wanted: &[Topology]) -> Result<Vec<String>> {
        if !self.has_topology {
            return Err(Status::invalid_argument("the request names a zone, but the setting topology is off"));
        }
        let known: Vec<Value> = self.api.read("/os-availability-zone", "availabilityZoneInfo")?;
        let mut zones = Vec::new();
        for topology in wanted {
            let zone = topology.segments.get(ZONE_KEY).filter(|_| topology.segments.len() == 1);
            let zone = zone.ok_or_else(|| Status::invalid_argument(format!("the only topology key is {ZONE_KEY}")))?;
            let is_known = known.iter().any(|known| known["zoneName"] == *zone);
            if is_known && volume_type.allows_zone(zone) && !zones.contains(zone) {
                zones.push(zone.clone());
            }
        }
        Ok(zones)
    }
}

/// Whether a storage class asks for volumes that the cluster encrypts.
pub fn encrypts(parameters: &Map) -> Result<bool> {
    parameters.get(ENCRYPTED_PARAMETER).map_or(Ok(false), |value| {
        let invalid = format!("the parameter {ENCRYPTED_PARAMETER} must be \"true\" or \"false\", not {value:?}");
        value.parse().map_err(|_| Status::invalid_argument(invalid))
    })
}

pub fn class_fabric(parameters: &Map) -> Result<Fabric> {
    fabric(parameters, PROTOCOL_PARAMETER)
}

pub fn volume_fabric(volume: &Volume) -> Result<Fabric> {
    fabric(&volume.header.metadata, PROTOCOL_KEY)
}

fn fabric(settings: &Map, key: &str) -> Result<Fabric> {
    match settings.get(key).map(String::as_str) {
        None | Some("iscsi") => Ok(Fabric::Iscsi),
        Some("nvme") => Ok(Fabric::Nvme),
        Some(other) => Err(Status::invalid_argument(format!("{key} must be \"iscsi\" or \"nvme\", not {other:?}"))),
    }
}

pub fn find_type(mut types: Vec<Type>, name: &str) -> Result<Type> {
    if let Some(index) = types.iter().position(|one| one.name == name || one.id == name) {
        return Ok(types.swap_remove(index));
    }
    let names: Vec<&str> = types.iter().map(|one| one.name.as_str()).collect();
    Err(Status::invalid_argument(format!("the type {name:?} does not exist; the project can use {names:?}")))
}
