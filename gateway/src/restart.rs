//! A restart in place: the process executes its program anew, which goes on with its NBD clients and its vhost-user front ends
//! (docs/decisions/066-restart-in-place.md).
//! G1: what can be seen to go wrong is seen before any client is paused; the gateway then serves on, and says why.
//! G2: a connection goes on only if its session was not fenced: a restart gives nobody back what a takeover has taken.

pub(crate) mod parcel;
pub(crate) mod pause;
pub(crate) mod resume;

use crate::config::GatewayConfig;
use crate::disconnect::Action;
use crate::error::GatewayError;
use crate::guests::Guests;
use crate::nbd::InUse;
use crate::serve::{control_client, load_tls};
use crate::ublk::Devices;
use crate::{device_protocol, disconnect};
use ashlar_types::control::ControlRequest;
use ashlar_types::error_text::reasons;
use ashlar_wire_control::ControlClient;
use parcel::Parcel;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::ffi::OsString;
use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::timeout;

const REQUEST: &[u8; 8] = b"restart\n";
pub(crate) const REQUEST_PATIENCE: Duration = Duration::from_secs(5);
/// Without the metadata service the successor could open nothing.
const CONTROL_PATIENCE: Duration = Duration::from_secs(5);
/// A successor's own request. Its predecessor reports an outage, so it need not wait for the end of one.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(2);
/// For the whole of it, takeovers that wait for a placement group included.
const ANSWER_PATIENCE: Duration = Duration::from_secs(90);
const ANSWER_BYTES_MAX: u64 = 64 << 10;
const ACCEPT_PAUSE: Duration = Duration::from_millis(200);

/// How a gateway's process was started, and how to start its successor.
#[derive(Clone, Debug)]
pub struct Invocation {
    /// Called at each restart, because an upgrade may have replaced the binary.
    pub find_binary: fn() -> io::Result<PathBuf>,
    /// The successor gets these, followed by `--try-take-over VERSION` or `--take-over`.
    pub arguments: Vec<OsString>,
    /// Whether this process got `--take-over`: its predecessor's connections are on standard input.
    pub takes_over: bool,
}

/// What the asker is told, in JSON: this or why not.
#[derive(Debug, Serialize, Deserialize)]
pub struct Restarted {
    /// NBD connections that go on.
    pub connections: usize,
    /// The same of vhost-user.
    pub vhost_user_connections: usize,
    /// Connections that had to be closed, although their volumes were not taken away.
    pub lost: usize,
    /// From the request being granted until the last of them was served again.
    pub milliseconds: u128,
}

type Answer = Result<Restarted, String>;

pub(crate) fn socket_beside(nbd_socket: &Path) -> PathBuf {
    let mut path = nbd_socket.as_os_str().to_owned();
    path.push(".ctl");
    path.into()
}

/// Has the gateway with this NBD socket restarted, and waits until it serves again.
pub async fn ask(name: &str, nbd_socket: &Path) -> Result<Restarted, GatewayError> {
    let reason = match exchange::<Answer>(nbd_socket, REQUEST).await {
        Ok(Ok(restarted)) => return Ok(restarted),
        Ok(Err(reason)) => format!("{reason}; the gateway keeps running as before"),
        Err(NoReply::Late) => {
            return Err(GatewayError::RestartLate { gateway: name.to_owned(), waited: ANSWER_PATIENCE });
        }
        Err(failed) => failed.to_string(),
    };
    Err(GatewayError::Restart { gateway: name.to_owned(), reason })
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum NoReply {
    #[error("the gateway closed the connection without a reply; see its log")]
    Closed,
    #[error("{}: {error}; is the gateway running on this host?", path.display())]
    Unreachable { path: PathBuf, error: io::Error },
    #[error("no reply within {ANSWER_PATIENCE:?}; the gateway's log shows what it is waiting for")]
    Late,
}

/// Sends a request to the control socket.
pub(crate) async fn exchange<T: DeserializeOwned>(nbd_socket: &Path, request: &[u8]) -> Result<T, NoReply> {
    let path = socket_beside(nbd_socket);
    let exchange = async {
        let (mut stream, mut text) = (UnixStream::connect(&path).await?, Vec::new());
        stream.write_all(request).await?;
        stream.take(ANSWER_BYTES_MAX).read_to_end(&mut text).await?;
        io::Result::Ok(text)
    };
    let replied = timeout(ANSWER_PATIENCE, exchange).await.map_err(|_| NoReply::Late)?;
    let text = replied.map_err(|error| NoReply::Unreachable { path, error })?;
    serde_json::from_slice(&text).map_err(|_| NoReply::Closed)
}

/// Where a gateway is asked to restart, to disconnect clients or to serve devices. The file goes with it.
pub(crate) struct Door {
    listener: UnixListener,
    path: PathBuf,
    invocation: Invocation,
    in_use: InUse,
    guests: Guests,
    devices: Devices,
}

impl Door {
    /// A gateway without it serves all the same.
    pub fn open(
        config: &GatewayConfig,
        invocation: &Invocation,
        in_use: InUse,
        guests: Guests,
        devices: Devices,
    ) -> Option<Door> {
        let path = socket_beside(&config.nbd_socket);
        // Of a killed process, if there is one; else binding says what is wrong.
        let _ = std::fs::remove_file(&path);
        let warn = |error: &io::Error| {
            tracing::warn!(
                %error,
                socket = %path.display(),
                "cannot listen on the control socket; this gateway cannot be restarted in place"
            );
        };
        Some(Door {
            listener: UnixListener::bind(&path).inspect_err(warn).ok()?,
            path,
            invocation: invocation.clone(),
            in_use,
            guests,
            devices,
        })
    }

    /// Returns the connection of the next request to restart that can be granted (G1).
    pub async fn granted(
        door: Option<&Door>,
        config: &GatewayConfig,
        control: &ControlClient,
    ) -> std::os::unix::net::UnixStream {
        let Some(door) = door else { return std::future::pending().await };
        loop {
            let Ok((asker, may)) = door.next().await else {
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            };
            let checked = match may {
                true => check(&door.invocation, config, control).await,
                false => Err("only the gateway's own user and root may restart it".to_owned()),
            };
            let Err(reason) = checked else { return asker };
            tracing::warn!(reason, "refused a request to restart in place");
            tell(asker, &Err(reason));
        }
    }

    /// Waits for a request to restart. Other requests are answered meanwhile.
    async fn next(&self) -> io::Result<(std::os::unix::net::UnixStream, bool)> {
        loop {
            let ((mut stream, _), mut request) = (self.listener.accept().await?, [0; REQUEST.len()]);
            timeout(REQUEST_PATIENCE, stream.read_exact(&mut request)).await??;
            let may = [0, rustix::process::geteuid().as_raw()].contains(&stream.peer_cred()?.uid());
            let action = match &request {
                REQUEST => return Ok((stream.into_std()?, may)),
                disconnect::CLOSE => Action::Close,
                disconnect::COUNT => Action::Count,
                disconnect::READMIT => Action::Readmit,
                device_protocol::GREETING => {
                    tokio::spawn(self.devices.clone().answer(stream, may));
                    continue;
                }
                _ => return Err(io::ErrorKind::InvalidData.into()),
            };
            tokio::spawn(disconnect::answer(stream, action, may, self.in_use.clone(), self.guests.clone()));
        }
    }
}

impl Drop for Door {
    fn drop(&mut self) {
        // Somebody else may have removed it already, which is as good.
        let _ = std::fs::remove_file(&self.path);
    }
}

fn tell(mut asker: std::os::unix::net::UnixStream, answer: &Answer) {
    // It may have given up.
    let _ = asker.write_all(&serde_json::to_vec(answer).expect("plain data"));
}

/// The successor's command line. The pid file and the session are the process's already.
fn successor(program: &Path, invocation: &Invocation) -> Command {
    let mut command = Command::new(program);
    command.args(&invocation.arguments);
    command
}

/// What a successor must have in common with its predecessor.
fn identity(config: &GatewayConfig) -> String {
    format!("{} {} {}", config.name, config.nbd_listen, config.nbd_socket.display())
}

/// G1: whether a restart would succeed now.
async fn check(invocation: &Invocation, config: &GatewayConfig, control: &ControlClient) -> Result<(), String> {
    try_successor(invocation, config).await?;
    let request = ControlRequest::AttachmentList { gateway: Some(config.name.clone()) };
    let answer = control.request_within(request, CONTROL_PATIENCE).await;
    answer.map(drop).map_err(|error| format!("a restart needs the metadata service: {}", reasons(&error)))
}

/// Runs the successor's binary, which answers with [`try_take_over`].
async fn try_successor(invocation: &Invocation, config: &GatewayConfig) -> Result<(), String> {
    let program = (invocation.find_binary)().map_err(|error| format!("cannot find the gateway's binary: {error}"))?;
    let mut trial = successor(&program, invocation);
    trial.args(["--try-take-over", &parcel::VERSION.to_string()]).stdin(Stdio::null());
    let ran = tokio::task::spawn_blocking(move || trial.output()).await.map_err(io::Error::from).and_then(|ran| ran);
    let ran = ran.map_err(|error| format!("{} can't be run: {error}", program.display()))?;
    if !ran.status.success() {
        let said = String::from_utf8_lossy(&ran.stderr);
        let said = said.lines().next().unwrap_or("no error message");
        return Err(format!("{} can't take over ({}): {said}", program.display(), ran.status));
    }
    if String::from_utf8_lossy(&ran.stdout).trim_end() != identity(config) {
        return Err(
            "name, nbd_listen or nbd_socket has changed, which requires stopping and starting the gateway".to_owned()
        );
    }
    Ok(())
}

/// Checks that this binary could take over with `config` from a gateway whose handover state has this `version`.
/// Returns the line to print for `--try-take-over`, which the running gateway compares with its own. It blocks, and
/// must not be called within a runtime.
pub fn try_take_over(config: &GatewayConfig, version: u32) -> Result<String, GatewayError> {
    load_tls(config)?;
    check_level(config)?;
    // This comes last, because 0.4.0 offers version 1 after any refusal, and reports only the second error.
    if version != parcel::VERSION {
        return Err(GatewayError::HandoverVersion { version, supported: parcel::VERSION });
    }
    Ok(identity(config))
}

/// Refuses a cluster below level 7, in which the guests of the predecessor would wait until the level is raised.
fn check_level(config: &GatewayConfig) -> Result<(), GatewayError> {
    let request = ControlRequest::AttachmentList { gateway: Some(config.name.clone()) };
    crate::process::runtime()?.block_on(async {
        let control = control_client(config)?;
        match control.request_within(request, TRIAL_TIMEOUT).await {
            Err(error) if error.needs_finish() => Err(error.into()),
            _ => Ok(()),
        }
    })
}

/// Returns only if no program can be executed, not even the one that runs.
pub(crate) fn execute(invocation: &Invocation, parcel: &Parcel) -> GatewayError {
    tracing::info!(
        connections = parcel.nbd.connections.len(),
        vhost_user_sockets = parcel.vhost.len(),
        "restarting in place"
    );
    let attempt = |program: &Path| match parcel.pack() {
        Ok(packed) => successor(program, invocation).arg("--take-over").stdin(packed).exec(),
        Err(error) => error,
    };
    let error = (invocation.find_binary)().map_or_else(|error| error, |program| attempt(&program));
    tracing::error!(%error, "cannot execute the new binary; continuing with the old one");
    GatewayError::System { what: "cannot restart in place", source: attempt(Path::new("/proc/self/exe")) }
}

pub(crate) fn report(asker: std::os::unix::net::UnixStream, restarted: Restarted) {
    let Restarted { connections, vhost_user_connections, lost, milliseconds } = restarted;
    tracing::info!(connections, vhost_user_connections, lost, milliseconds, "restarted in place");
    tell(asker, &Ok(restarted));
}
