//! The plugin's process, and the calls that Kubernetes' sidecars make.

use ashlar_csi::proto::controller_client::ControllerClient;
use ashlar_csi::proto::group_controller_client::GroupControllerClient;
use ashlar_csi::proto::*;
use ashlar_csi::{Connection, Result};
use ashlar_test_kit::process::Process;
use ashlar_test_kit::{binary, wait_until};
use std::collections::BTreeMap;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Response};

pub const GIB: i64 = 1 << 30;
pub const NODE_A: &str = "iqn.2026-12.example:a";
pub const NODE_B: &str = "iqn.2026-12.example:b";
pub const ABSENT: &str = "00000000-0000-4000-8000-000000000000";

pub fn code<T>(result: Result<T>) -> Code {
    result.map_or_else(|error| error.code(), |_| Code::Ok)
}

pub fn map(key: &str, value: &str) -> BTreeMap<String, String> {
    [(key.into(), value.into())].into()
}

pub fn range(required_bytes: i64, limit_bytes: i64) -> Option<CapacityRange> {
    Some(CapacityRange { required_bytes, limit_bytes })
}

pub fn block(mode: Mode) -> VolumeCapability {
    VolumeCapability { block: Some(Empty {}), mount: None, access_mode: Some(AccessMode { mode: mode.into() }) }
}

pub fn claim(name: &str) -> CreateVolumeRequest {
    CreateVolumeRequest {
        name: name.into(),
        volume_capabilities: vec![block(Mode::SingleNodeWriter)],
        ..Default::default()
    }
}

pub fn from_snapshot(name: &str, id: &str) -> CreateVolumeRequest {
    let source = VolumeContentSource { snapshot: Some(Source { id: id.into() }), volume: None };
    CreateVolumeRequest { volume_content_source: Some(source), ..claim(name) }
}

pub fn from_volume(name: &str, id: &str) -> CreateVolumeRequest {
    let source = VolumeContentSource { snapshot: None, volume: Some(Source { id: id.into() }) };
    CreateVolumeRequest { volume_content_source: Some(source), ..claim(name) }
}

pub fn command(directory: &Path, settings: &str) -> Command {
    let config = directory.join("csi.toml");
    std::fs::write(&config, format!("socket = {:?}\n{settings}", directory.join("csi.sock"))).unwrap();
    let mut command = Command::new(binary());
    command.args(["csi", "--log", "error", "--config"]).arg(config).env_clear();
    command
}

/// Killed when dropped.
pub struct Plugin {
    pub process: Process,
    endpoint: String,
}

impl Plugin {
    pub fn start(directory: &Path, settings: &str, variables: &[(&str, &str)]) -> Plugin {
        let socket = directory.join("csi.sock");
        let process = Process(command(directory, settings).envs(variables.iter().copied()).spawn().unwrap());
        let mut plugin = Plugin { process, endpoint: format!("unix://{}", socket.display()) };
        wait_until("the plugin does not listen", Duration::from_secs(60), || {
            assert_eq!(plugin.process.try_wait().unwrap(), None);
            UnixStream::connect(&socket).map(drop).map_err(|error| error.to_string())
        });
        plugin
    }

    pub fn call<T>(&self, call: impl AsyncFnOnce(Channel) -> Result<Response<T>>) -> Result<T> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let endpoint = Endpoint::from_shared(self.endpoint.clone()).unwrap();
        runtime.block_on(async { call(endpoint.connect().await.unwrap()).await.map(Response::into_inner) })
    }

    pub fn controller<T>(
        &self,
        call: impl AsyncFnOnce(&mut ControllerClient<Channel>) -> Result<Response<T>>,
    ) -> Result<T> {
        self.call(async |channel| call(&mut ControllerClient::new(channel)).await)
    }

    pub fn create(&self, request: CreateVolumeRequest) -> Result<Volume> {
        Ok(self.controller(async |c| c.create_volume(request).await)?.volume.unwrap())
    }

    pub fn volume(&self, request: CreateVolumeRequest) -> String {
        self.create(request).unwrap().volume_id
    }

    pub fn get(&self, id: &str) -> Result<VolumeEntry> {
        self.controller(async |c| c.controller_get_volume(VolumeRequest { volume_id: id.into() }).await)
    }

    pub fn delete(&self, id: &str) -> Result<Empty> {
        self.controller(async |c| c.delete_volume(VolumeRequest { volume_id: id.into() }).await)
    }

    pub fn expand(&self, id: &str, capacity_range: Option<CapacityRange>) -> Result<i64> {
        let request = ControllerExpandVolumeRequest { volume_id: id.into(), capacity_range, volume_capability: None };
        Ok(self.controller(async |c| c.controller_expand_volume(request).await)?.capacity_bytes)
    }

    pub fn publish(&self, id: &str, node: &str) -> Result<Connection> {
        self.publish_as(id, node, Mode::SingleNodeWriter, false)
    }

    pub fn publish_as(&self, id: &str, node: &str, mode: Mode, readonly: bool) -> Result<Connection> {
        let request = ControllerPublishVolumeRequest {
            volume_id: id.into(),
            node_id: node.into(),
            volume_capability: Some(block(mode)),
            readonly,
        };
        let response = self.controller(async |c| c.controller_publish_volume(request).await)?;
        Ok(Connection::from_context(&response.publish_context).unwrap())
    }

    pub fn unpublish(&self, id: &str, node: &str) -> Result<Empty> {
        let request = ControllerUnpublishVolumeRequest { volume_id: id.into(), node_id: node.into() };
        self.controller(async |c| c.controller_unpublish_volume(request).await)
    }

    pub fn snapshot(&self, name: &str, source: &str) -> Result<Snapshot> {
        let request =
            CreateSnapshotRequest { name: name.into(), source_volume_id: source.into(), ..Default::default() };
        Ok(self.controller(async |c| c.create_snapshot(request).await)?.snapshot.unwrap())
    }

    pub fn delete_snapshot(&self, id: &str) -> Result<Empty> {
        self.controller(async |c| c.delete_snapshot(DeleteSnapshotRequest { snapshot_id: id.into() }).await)
    }

    pub fn snapshot_group(&self, name: &str, sources: &[&str]) -> Result<VolumeGroupSnapshot> {
        let request = CreateVolumeGroupSnapshotRequest {
            name: name.into(),
            source_volume_ids: sources.iter().map(|id| id.to_string()).collect(),
            parameters: map("groupType", "together"),
        };
        let response =
            self.call(async |c| GroupControllerClient::new(c).create_volume_group_snapshot(request).await)?;
        Ok(response.group_snapshot.unwrap())
    }

    pub fn get_group(&self, group: &VolumeGroupSnapshot) -> Result<GroupSnapshotResponse> {
        self.call(async |c| GroupControllerClient::new(c).get_volume_group_snapshot(naming(group)).await)
    }

    pub fn delete_group(&self, group: &VolumeGroupSnapshot) -> Result<Empty> {
        self.call(async |c| GroupControllerClient::new(c).delete_volume_group_snapshot(naming(group)).await)
    }
}

fn naming(group: &VolumeGroupSnapshot) -> GroupSnapshotRequest {
    let snapshot_ids = group.snapshots.iter().map(|part| part.snapshot_id.clone()).collect();
    GroupSnapshotRequest { group_snapshot_id: group.group_snapshot_id.clone(), snapshot_ids }
}
