//! Creating, extending and deleting volumes, and setting their QoS and labels.

use super::{Created, apply};
use crate::error::{Error, Result};
use crate::http::{Body, Call, Path, Permission, Query};
use crate::target::{self, Target};
use crate::tenant::{VolumeApi, whole_gib};
use ashlar_types::control::{ControlRequest, PropertyChange, Provision};
use ashlar_types::qos::{Qos, Setting};
use axum::response::NoContent;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;
use utoipa::{IntoParams, ToSchema};

#[derive(Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Provisioning {
    Thin,
    Lazy,
    Eager,
}

impl From<Provision> for Provisioning {
    fn from(provision: Provision) -> Provisioning {
        match provision {
            Provision::Thin => Provisioning::Thin,
            Provision::Lazy => Provisioning::Lazy,
            Provision::Eager => Provisioning::Eager,
        }
    }
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewVolume {
    name: String,
    /// In a project, it must be a whole number of GiB.
    size: u64,
    /// A project's id. The default is a tenant's own project, and none for an administrator.
    project: Option<String>,
    /// Only in a project.
    volume_type: Option<String>,
    /// Only without a project.
    pool: Option<String>,
    /// Only without a project. The default is `thin`.
    provision: Option<Provisioning>,
    /// Only without a project. A pool may encrypt its volumes regardless.
    #[serde(default)]
    encrypt: bool,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LabelChanges {
    #[serde(default)]
    set: BTreeMap<String, String>,
    #[serde(default)]
    remove: Vec<String>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewSize {
    size: u64,
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct Deletion {
    /// Allows a permanent deletion to destroy the volume's snapshots.
    #[serde(default)]
    snapshots: bool,
    /// The seconds for which the bin keeps the volume; 0 deletes it permanently. The default is the pool's.
    /// Tenants have no bin.
    #[serde(default, deserialize_with = "ashlar_types::deserialize_seconds")]
    retention: Option<u64>,
}

/// Creates a volume. A thick volume stays `creating` until its space is reserved.
#[utoipa::path(post, path = "/volumes", request_body = NewVolume, responses((status = 201, body = Created)))]
pub async fn create_volume(call: Call, Body(new): Body<NewVolume>) -> Result<Created> {
    match &new.project {
        Some(project) => create_in_project(&call, project, &new).await,
        None if call.caller.is_admin() => create_in_cluster(&call, new).await,
        None => create_in_project(&call, &call.caller.project_id, &new).await,
    }
}

async fn create_in_project(call: &Call, project: &str, new: &NewVolume) -> Result<Created> {
    let api = VolumeApi::new(call, project)?;
    // The Block Storage API accepts the same ids in its paths.
    let is_id = (32..=64).contains(&project.len()) && project.bytes().all(|b| b.is_ascii_hexdigit() || b == b'-');
    if !is_id && project != call.caller.project_id {
        return Err(Error::invalid("Give the project's id, not its name."));
    }
    if new.pool.is_some() || new.provision.is_some() || new.encrypt {
        return Err(Error::invalid("In a project, the volume type sets the pool, provisioning mode and encryption."));
    }
    let fields = json!({ "name": new.name, "size": whole_gib(new.size)?, "volume_type": new.volume_type });
    Ok(Created { id: format!("volume-{}", api.create("volume", fields).await?) })
}

async fn create_in_cluster(call: &Call, new: NewVolume) -> Result<Created> {
    if new.volume_type.is_some() {
        return Err(Error::invalid("A volume type requires a project."));
    }
    let provision = match new.provision {
        None | Some(Provisioning::Thin) => Provision::Thin,
        Some(Provisioning::Lazy) => Provision::Lazy,
        Some(Provisioning::Eager) => Provision::Eager,
    };
    let (name, pool) = (target::name(&new.name)?, new.pool.as_deref().map(target::name).transpose()?);
    let request = ControlRequest::VolumeCreate { name, size: new.size, pool, provision, wipe_freed: false };
    apply(call, request.encrypted_if(new.encrypt)).await.map(|_| Created { id: new.name })
}

/// Extends a volume to a new total size.
#[utoipa::path(post, path = "/volumes/{id}/extend", request_body = NewSize, responses((status = 204)))]
pub async fn extend_volume(call: Call, Path(id): Path<String>, Body(new): Body<NewSize>) -> Result<NoContent> {
    match Target::find(&call, &id).await? {
        Target::Cluster(name) => apply(&call, ControlRequest::VolumeExtend { name, size: new.size }).await,
        Target::Project(api, volume) => {
            let action = json!({ "os-extend": { "new_size": whole_gib(new.size)? } });
            api.post(&format!("/volumes/{}/action", volume.id), action).await.map(|_| NoContent)
        }
    }
}

/// Deletes a volume. It goes to the bin, unless the retention time is 0.
#[utoipa::path(delete, path = "/volumes/{id}", params(Deletion), responses((status = 204)))]
pub async fn delete_volume(call: Call, Path(id): Path<String>, Query(how): Query<Deletion>) -> Result<NoContent> {
    let Deletion { snapshots: with_snapshots, retention } = how;
    let use_bin = retention.is_some_and(|seconds| seconds > 0);
    if use_bin {
        Permission::ChangeCluster.check(&call.caller)?;
    }
    let delete = |name| match retention {
        Some(0) => ControlRequest::VolumeDelete { name, with_snapshots },
        _ => ControlRequest::VolumeToBin { name, with_snapshots, retention, at: crate::unix_now() },
    };
    let (api, volume) = match Target::find(&call, &id).await? {
        Target::Cluster(name) => return apply(&call, delete(name)).await,
        Target::Project(api, volume) => (api, volume),
    };
    // The records and quotas follow a direct change only if the cluster knows the volume's owner.
    if call.caller.is_admin() && volume.is_placed() && target::show(&call, &volume.cluster_name).await?.owner.is_some()
    {
        return apply(&call, delete(volume.cluster_name.clone())).await;
    }
    if use_bin {
        return Err(Error::conflict("The bin cannot keep this volume: it has no data, or has not got its owner yet."));
    }
    let permanent = retention == Some(0);
    api.delete(&format!("/volumes/{}?cascade={with_snapshots}&permanent={permanent}", volume.id))
        .await
        .map(|()| NoContent)
}

/// Replaces a volume's QoS settings. The keys are those of `ashlar qos set`; an empty object removes all.
#[utoipa::path(put, path = "/volumes/{id}/qos", request_body = BTreeMap<String, u64>, responses((status = 204)))]
pub async fn set_qos(
    call: Call,
    Path(id): Path<String>,
    Body(values): Body<BTreeMap<String, u64>>,
) -> Result<NoContent> {
    let settings = values.iter().map(|(name, value)| Setting::new(name, &value.to_string()).map_err(Error::invalid));
    let qos = Qos::default().with(&settings.collect::<Result<Vec<_>>>()?).map_err(Error::invalid)?;
    apply(&call, ControlRequest::VolumeSetQos { names: vec![target::name(&id)?], qos: Box::new(qos) }).await
}

/// Sets and removes labels of a volume, and keeps its others.
#[utoipa::path(post, path = "/volumes/{id}/labels", request_body = LabelChanges, responses((status = 204)))]
pub async fn change_labels(call: Call, Path(id): Path<String>, Body(labels): Body<LabelChanges>) -> Result<NoContent> {
    if let Some(key) = labels.remove.iter().find(|key| labels.set.contains_key(*key)) {
        return Err(Error::invalid(format!("Cannot both set and remove label {key:?}.")));
    }
    let set = labels.set.into_iter().map(|(key, value)| PropertyChange::SetLabel { key, value });
    let changes = set.chain(labels.remove.into_iter().map(|key| PropertyChange::RemoveLabel { key })).collect();
    apply(&call, ControlRequest::VolumeUpdate { name: target::name(&id)?, changes }).await
}
