//! The checker's two ways to a cluster: requests to the metadata service, and commands as an operator types them.

use crate::nbd::Cancel;
use ashlar_deploy::place::Place;
use ashlar_deploy::{DeployError, process};
use ashlar_trust::Role;
use ashlar_types::control::{AttachmentInfo, ControlRequest, MdsNode};
use ashlar_types::daemon::GatewayInfo;
use ashlar_types::error_text::reasons;
use ashlar_types::tenure::{Tenure, export_name};
use ashlar_types::view::ClusterView;
use ashlar_types::{OsdId, Revision};
use ashlar_wire_control::{ControlClient, FromReply};
use serde_json::Value;
use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::io::{self, Read, Seek};
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::time::Duration;
use tokio::runtime::Runtime;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_PERIOD: Duration = Duration::from_millis(20);

/// The text of an error, after which the caller may try again.
pub type Attempt<T> = Result<T, String>;

#[derive(Debug)]
pub struct Cluster {
    pub control: ControlClient,
    pub commands: Commands,
    pub runtime: Runtime,
}

impl Cluster {
    pub fn connect(place: &Place) -> Result<Cluster, DeployError> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.map_err(|source| DeployError::System { what: "cannot start a thread", source })?;
        let control = {
            let _inside = runtime.enter();
            ashlar_deploy::cluster::connect(place.mds_addresses()?, place.credentials(Role::Admin)?.as_deref())?
        };
        Ok(Cluster { control, commands: Commands::new(place), runtime })
    }

    pub fn call<T: FromReply>(&self, request: ControlRequest) -> Attempt<T> {
        let reply = self.runtime.block_on(async { self.control.request_within(request, REQUEST_TIMEOUT).await });
        reply.and_then(T::from_reply).map_err(|error| reasons(&error))
    }

    pub fn view(&self) -> Attempt<ClusterView> {
        self.call(ControlRequest::ViewSince { revision: Revision(0) })
    }

    pub fn gateways(&self) -> Attempt<Vec<GatewayInfo>> {
        self.call(ControlRequest::GatewayList)
    }

    pub fn attached_volumes(&self) -> Attempt<BTreeSet<String>> {
        let attachments: Vec<AttachmentInfo> = self.call(ControlRequest::AttachmentList { gateway: None })?;
        Ok(attachments.iter().map(|attachment| attachment.name.volume.to_string()).collect())
    }

    /// The export name that opens a disk's present attachment, also for a process that has lost an earlier one.
    pub fn export_name(&self, disk: &str, gateway: &str) -> Attempt<String> {
        let all: Vec<AttachmentInfo> =
            self.call(ControlRequest::AttachmentList { gateway: Some(gateway.to_owned()) })?;
        let (cluster, attachment) = (self.view()?.cluster, all.iter().find(|it| it.name.to_string() == disk));
        Ok(export_name(disk, attachment.and_then(|attachment| Tenure::of(cluster, attachment))))
    }

    /// Fails with what is missing, unless these OSDs and all metadata nodes are up, and every copy is in sync.
    pub fn require_whole(&self, osds: &BTreeSet<OsdId>) -> Attempt<()> {
        let view = self.view()?;
        if let Some(osd) = osds.iter().find(|osd| !view.osds.get(osd).is_some_and(|it| it.up)) {
            return Err(format!("{osd} is down"));
        }
        let lagging =
            view.pgs.values().filter(|pg| pg.primary.is_none() || !pg.members.iter().all(|it| pg.is_in_sync(*it)));
        if let count @ 1.. = lagging.count() {
            return Err(format!("{count} placement groups are not in sync"));
        }
        let nodes: Vec<MdsNode> = self.call(ControlRequest::MdsList)?;
        nodes.iter().find(|node| !node.heard).map_or(Ok(()), |node| Err(format!("{} does not respond", node.id)))
    }
}

#[derive(Debug)]
pub struct Commands {
    cluster: OsString,
}

/// A command that has ended. `ashlar scrub` prints its findings and then fails.
#[derive(Debug)]
pub struct Ended {
    pub json: Value,
    pub error: Option<String>,
}

impl Commands {
    pub fn new(place: &Place) -> Commands {
        let cluster = match place {
            Place::Folder(path) => path.into(),
            Place::Host(folder) => folder.root().into(),
            Place::Addresses(addresses) => addresses.join(",").into(),
        };
        Commands { cluster }
    }

    /// Runs a command that must succeed, and returns its JSON output. `line` is split at spaces, and `last` is not.
    pub fn json(&self, line: &str, last: &[&OsStr], cancel: Cancel<'_>) -> Attempt<Value> {
        let ended = self.run(line, last, cancel)?;
        ended.error.map_or(Ok(ended.json), Err)
    }

    pub fn run(&self, line: &str, last: &[&OsStr], cancel: Cancel<'_>) -> Attempt<Ended> {
        self.spawn_and_wait(line, last, cancel).map_err(|error| format!("`ashlar {line}` did not end: {error}"))
    }

    fn spawn_and_wait(&self, line: &str, last: &[&OsStr], cancel: Cancel<'_>) -> io::Result<Ended> {
        let (stdout, stderr) = (tempfile::tempfile()?, tempfile::tempfile()?);
        let mut command = Command::new(process::own_program()?);
        command.args(line.split(' ')).args(last).arg("--json").arg("--cluster").arg(&self.cluster);
        // The operator's passphrase is not meant for the run's own repository.
        if last.first().is_some_and(|word| *word == "--repository") {
            command.env_remove("ASHLAR_BACKUP_PASSPHRASE");
        }
        // Ctrl-C goes only to the checker, which then ends its commands.
        command.stdin(Stdio::null()).stdout(stdout.try_clone()?).stderr(stderr.try_clone()?).process_group(0);
        let mut child = command.spawn()?;
        let status = loop {
            match child.try_wait()? {
                Some(status) => break status,
                None if cancel() => {
                    child.kill()?;
                    child.wait()?;
                    return Err(io::Error::other("it was still waiting"));
                }
                None => std::thread::sleep(POLL_PERIOD),
            }
        };
        let text = |mut file: std::fs::File| {
            let mut bytes = Vec::new();
            file.rewind().and_then(|()| file.read_to_end(&mut bytes))?;
            io::Result::Ok(String::from_utf8_lossy(&bytes).into_owned())
        };
        let (stdout, stderr) = (text(stdout)?, text(stderr)?);
        let reason =
            stderr.lines().last().map_or(status.to_string(), |last| last.trim_start_matches("ashlar: ").into());
        let error = (!status.success()).then(|| format!("`ashlar {line}` failed: {reason}"));
        Ok(Ended { json: serde_json::from_str(&stdout).unwrap_or_default(), error })
    }
}

/// The text of one field of each entry of a JSON list.
pub fn fields(list: &Value, key: &str) -> BTreeSet<String> {
    list.as_array().into_iter().flatten().filter_map(|entry| entry[key].as_str()).map(str::to_owned).collect()
}
