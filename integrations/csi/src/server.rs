//! The gRPC server on the plugin's Unix socket.

use crate::controller::Controller;
use crate::identity::Identity;
use crate::proto::*;
use crate::{CsiConfig, Node, Result};
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};
use tokio::net::{UnixListener, UnixStream};
use tokio_stream::wrappers::UnixListenerStream;
use tonic::{Request, Response, Status};

#[derive(Debug)]
pub struct Server {
    pub version: &'static str,
    pub controller: Option<Controller>,
    pub node: Option<Node>,
}

impl Server {
    /// Serves until `shutdown` completes and the calls in progress are answered.
    pub async fn serve(self, config: &CsiConfig, shutdown: impl Future<Output = ()>) -> io::Result<()> {
        let listener = listen(&config.socket).await?;
        let identity = Identity { version: self.version, has_topology: config.topology };
        let controller = self.controller.map(Arc::new);
        tracing::info!(socket = %config.socket.display(), "serving CSI");
        tonic::transport::Server::builder()
            .add_service(identity_server::IdentityServer::new(Arc::new(identity)))
            .add_optional_service(controller.clone().map(controller_server::ControllerServer::new))
            .add_optional_service(controller.map(group_controller_server::GroupControllerServer::new))
            .add_optional_service(self.node.map(Arc::new).map(node_server::NodeServer::new))
            .serve_with_incoming_shutdown(UnixListenerStream::new(listener), shutdown)
            .await
            .map_err(io::Error::other)
    }
}

/// Replaces the socket of a plugin that has ended, but no other file.
async fn listen(path: &Path) -> io::Result<UnixListener> {
    let is_socket = fs::symlink_metadata(path).is_ok_and(|file| file.file_type().is_socket());
    if is_socket && UnixStream::connect(path).await.is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
    {
        fs::remove_file(path)?;
    }
    let listener = UnixListener::bind(path)?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o600))?;
    Ok(listener)
}

/// The work continues, and keeps its locks, if the caller gives up. A retry therefore cannot overtake it.
async fn call<T: Send + 'static>(
    method: &'static str,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<Response<T>> {
    let task = tokio::task::spawn_blocking(move || {
        work()
            .inspect_err(|error| tracing::warn!(method, code = ?error.code(), error = error.message(), "a call failed"))
    });
    task.await.map_err(|error| Status::internal(error.to_string()))?.map(Response::new)
}

/// Forwards each method to the blocking one of the same name. It is a macro so that none can bypass [`call`].
macro_rules! service {
    ($service:path, $handler:ty, { $($method:ident($request:ty) -> $response:ty;)* }) => {
        #[tonic::async_trait]
        impl $service for Arc<$handler> {
            $(async fn $method(&self, request: Request<$request>) -> Result<Response<$response>> {
                let handler = Arc::clone(self);
                call(stringify!($method), move || <$handler>::$method(&handler, request.into_inner())).await
            })*
        }
    };
}

service!(identity_server::Identity, Identity, {
    get_plugin_info(Empty) -> PluginInfo;
    get_plugin_capabilities(Empty) -> PluginCapabilities;
    probe(Empty) -> ProbeResponse;
});

service!(controller_server::Controller, Controller, {
    controller_get_capabilities(Empty) -> Capabilities;
    create_volume(CreateVolumeRequest) -> CreateVolumeResponse;
    delete_volume(VolumeRequest) -> Empty;
    controller_publish_volume(ControllerPublishVolumeRequest) -> ControllerPublishVolumeResponse;
    controller_unpublish_volume(ControllerUnpublishVolumeRequest) -> Empty;
    validate_volume_capabilities(ValidateVolumeCapabilitiesRequest) -> ValidateVolumeCapabilitiesResponse;
    list_volumes(ListVolumesRequest) -> ListVolumesResponse;
    controller_get_volume(VolumeRequest) -> VolumeEntry;
    controller_expand_volume(ControllerExpandVolumeRequest) -> ControllerExpandVolumeResponse;
    get_capacity(GetCapacityRequest) -> GetCapacityResponse;
    create_snapshot(CreateSnapshotRequest) -> SnapshotEntry;
    delete_snapshot(DeleteSnapshotRequest) -> Empty;
    list_snapshots(ListSnapshotsRequest) -> ListSnapshotsResponse;
});

service!(group_controller_server::GroupController, Controller, {
    group_controller_get_capabilities(Empty) -> Capabilities;
    create_volume_group_snapshot(CreateVolumeGroupSnapshotRequest) -> GroupSnapshotResponse;
    delete_volume_group_snapshot(GroupSnapshotRequest) -> Empty;
    get_volume_group_snapshot(GroupSnapshotRequest) -> GroupSnapshotResponse;
});

service!(node_server::Node, Node, {
    node_get_capabilities(Empty) -> Capabilities;
    node_get_info(Empty) -> NodeInfo;
    node_stage_volume(NodeStageVolumeRequest) -> Empty;
    node_unstage_volume(PathRequest) -> Empty;
    node_publish_volume(NodePublishVolumeRequest) -> Empty;
    node_unpublish_volume(PathRequest) -> Empty;
    node_get_volume_stats(PathRequest) -> VolumeStats;
    node_expand_volume(NodeExpandVolumeRequest) -> NodeExpandVolumeResponse;
});
