//! `ashlar volume attach --vhost-user`: waits for the socket and prints it.

use super::{PATIENCE, libvirt};
use crate::args::AttachArgs;
use crate::commands::volume::attachment_json;
use crate::error::CliError;
use crate::output::{Output, note};
use ashlar_deploy::progress::explain_wait;
use ashlar_gateway::vhost_socket;
use ashlar_types::control::AttachmentInfo;
use serde::Serialize;
use serde_json::Value;
use std::io::ErrorKind;
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::net::UnixStream;

const PAUSE: Duration = Duration::from_millis(10);

/// Of an attachment whose barrier is passed.
pub(super) async fn describe(attachment: &AttachmentInfo, args: &AttachArgs) -> Result<Output, CliError> {
    let (name, nbd_socket) = (&attachment.name, Path::new(&attachment.nbd_socket));
    let failed =
        |reason| CliError::Gateway { address: attachment.nbd_address.clone(), volume: name.to_string(), reason };
    let socket =
        vhost_socket::path(nbd_socket, attachment.stable_id(), name).map_err(|error| failed(error.to_string()))?;
    if nbd_socket.exists() {
        let text = format!(
            "waiting up to {} s for gateway {} to open the socket of {name}; it stays attached if you interrupt this \
             command",
            PATIENCE.as_secs(),
            attachment.gateway
        );
        let opened = explain_wait(&text, wait_for(&socket)).await;
        opened.map_err(|error| failed(format!("{}: {error}", socket.display())))?;
    } else {
        note(&format!(
            "the socket is on the host of gateway {:?}; the guest must run on that host",
            attachment.gateway
        ));
    }
    let socket = socket.display().to_string();
    let value = VhostAttachmentJson { attachment: attachment_json(attachment), vhost_user_socket: socket.clone() };
    let output = Output::new(&socket, value);
    Ok(if args.libvirt { libvirt::with_xml(output, libvirt::vhost_user(args, &socket)?) } else { output })
}

/// Says nothing on it, so that a guest that reconnects finds it free.
async fn wait_for(socket: &Path) -> std::io::Result<()> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        match UnixStream::connect(socket).await {
            // It is there, for others.
            Err(error) if error.kind() == ErrorKind::PermissionDenied => return Ok(()),
            Err(_) if Instant::now() < deadline => tokio::time::sleep(PAUSE).await,
            connected => return connected.map(drop),
        }
    }
}

#[derive(Serialize)]
struct VhostAttachmentJson {
    #[serde(flatten)]
    attachment: Value,
    vhost_user_socket: String,
}
