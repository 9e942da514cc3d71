//! `ashlar agent`: takes the dashboard's disk tasks for this host, and reports their results (docs/internals/agent.md).

mod actions;
mod scan;
mod upgrade;

use crate::cluster;
use crate::error::DeployError;
use crate::host_folder::HostFolder;
use crate::place::Place;
use crate::progress::note;
use ashlar_admin_api::agent::{self, Action, DiskChange, DiskChangeState, DiskReport, Task};
use ashlar_health::findings::AGENTS;
use ashlar_trust::hosts::host_name;
use ashlar_trust::{Role, unix_now};
use ashlar_types::control::{ControlError, ControlRequest};
use ashlar_types::records::{Record, RecordsChange};
use ashlar_wire_control::{ControlClient, ControlClientError, records};
use scan::Scanner;
use std::convert::Infallible;
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::oneshot;

const POLL_PERIOD: Duration = Duration::from_secs(1);
const RETRY_PERIOD: Duration = Duration::from_secs(3);
const CHANGES_KEPT: usize = 5;

struct Agent {
    place: Place,
    scanner: Scanner,
    /// Outlasts a connection, so that a result that could not be sent is not lost.
    report: DiskReport,
    software: tokio::sync::watch::Receiver<Option<ashlar_upgrade::core::Software>>,
}

/// Fails only at the start. With `disks`, the agent offers only these devices or files.
pub async fn run(place: Place, disks: &[PathBuf]) -> Result<Infallible, DeployError> {
    match &place {
        Place::Host(folder) => drop(folder.load()?),
        other if disks.is_empty() => drop(Place::local(Some(other.clone()), "agent")?),
        other => other.host_for("--disk").map(drop)?,
    }
    let software = upgrade::start(&place).await?;
    let mut agent = Agent { software, place, scanner: Scanner::new(disks)?, report: DiskReport::default() };
    let mut logged = String::new();
    loop {
        let Err(error) = agent.connect_and_serve().await;
        if error.one_line() != logged {
            logged = error.one_line();
            note(&format!("cannot take disk tasks, and will keep trying: {logged}"));
        }
        tokio::time::sleep(RETRY_PERIOD).await;
    }
}

/// Tells the health checks that this host's agent was stopped on purpose.
pub async fn deregister(folder: &HostFolder) -> Result<(), DeployError> {
    // The agent of a witness or a hypervisor has never registered.
    if !folder.keyring().path(Role::Osd).exists() {
        return Ok(());
    }
    let host = folder.load()?;
    let control = cluster::connect(host.mds, Some(&folder.keyring().path(Role::Osd)))?;
    let delete = vec![records::key(&format!("{AGENTS}{}", host.name))?];
    let change = Box::new(RecordsChange { delete, ..RecordsChange::default() });
    Ok(control.request_within(ControlRequest::RecordsChange(change), RETRY_PERIOD).await.map(drop)?)
}

/// Has the leader watch this agent's polls.
async fn register(control: &ControlClient, host: &str) -> Result<(), DeployError> {
    match records::change(control, records::put(&format!("{AGENTS}{host}"), None, &true)?).await {
        // The record exists.
        Err(ControlClientError::Refused(ControlError::Conflict(_))) => Ok(()),
        changed => Ok(changed.map(drop)?),
    }
}

/// Keeps the agent of a cloned host out (R17) while this one does not poll, until the result is dropped. It has its own
/// thread and connections, because work on a disk blocks the agent's.
fn stay_heard(control: ControlClient, host: &str) -> oneshot::Sender<()> {
    let ((stop, mut stopped), key) = (oneshot::channel::<()>(), agent::report_key(host));
    std::thread::spawn(move || {
        let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() else { return };
        runtime.block_on(async {
            while tokio::time::timeout(POLL_PERIOD, &mut stopped).await.is_err() {
                // This is not the queue of tasks, so the health checks still notice an agent that hangs.
                let _ = records::get(&control, &key).await;
            }
        });
    });
    stop
}

impl Agent {
    /// Reads the host's files anew, because its name, its certificate and the metadata nodes can change.
    async fn connect_and_serve(&mut self) -> Result<Infallible, DeployError> {
        let (host, credentials) = match &self.place {
            Place::Host(folder) => (folder.load()?.name.to_string(), Some(folder.keyring().path(Role::Osd))),
            local => (host_name(), local.credentials(Role::Admin)?),
        };
        let control = cluster::connect(self.place.mds_addresses()?, credentials.as_deref())?;
        // A host without OSDs has no other daemon that renews this certificate.
        let renewal = tokio::spawn(control.clone().keep_renewed());
        let ended = self.serve(&control, &host).await;
        renewal.abort();
        ended
    }

    async fn serve(&mut self, control: &ControlClient, host: &str) -> Result<Infallible, DeployError> {
        let stored = agent::report(control, host).await?;
        // The agent of `ashlar up` runs only on demand.
        if matches!(self.place, Place::Host(_)) {
            register(control, host).await?;
        }
        if self.report == DiskReport::default() {
            self.report = stored.clone();
        }
        for change in self.report.changes.iter_mut().filter(|change| change.state == DiskChangeState::Running) {
            change.state = DiskChangeState::Failed;
            change.message.push_str(" The agent was interrupted. Scan the disks, and repeat the change.");
        }
        self.report.software = self.software.borrow().clone();
        if self.report != stored {
            self.publish(control, host, RecordsChange::default()).await?;
        }
        loop {
            if *self.software.borrow() != self.report.software {
                self.report.software = self.software.borrow().clone();
                self.publish(control, host, RecordsChange::default()).await?;
            }
            match records::list(control, &agent::tasks_prefix(host)).await?.1.into_iter().min_by_key(|it| it.revision) {
                Some(record) => self.take(control, host, record).await?,
                None => tokio::time::sleep(POLL_PERIOD).await,
            }
        }
    }

    async fn take(&mut self, control: &ControlClient, host: &str, record: Record) -> Result<(), DeployError> {
        let (id, claim) = (record.key.to_string(), agent::dequeue(record.key, record.revision));
        let _heard = stay_heard(cluster::reconnect(control, self.place.mds_addresses()?)?, host);
        let action = accept(&record.value, unix_now());
        if matches!(action, Ok(Action::Scan)) || self.report.changes.iter().any(|change| change.task == id) {
            self.scan(control).await;
            return self.publish(control, host, claim).await;
        }
        let message = action.as_ref().map_or_else(|_| String::new(), |action| self.announce(action));
        let running =
            DiskChange { task: id, at: unix_now(), state: DiskChangeState::Running, message, osds: Vec::new() };
        self.report.changes.insert(0, running);
        self.report.changes.truncate(CHANGES_KEPT);
        self.publish(control, host, claim).await?;

        let outcome = async { actions::run(control, &self.place, &mut self.scanner, action?).await }.await;
        let change = &mut self.report.changes[0];
        (change.state, change.message, change.osds) = match outcome {
            Ok((message, osds)) => (DiskChangeState::Done, message, osds.iter().map(|id| id.0).collect()),
            Err(error) => (DiskChangeState::Failed, error.one_line(), Vec::new()),
        };
        note(&format!("{}: {}", change.task, change.message));
        self.scan(control).await;
        self.publish(control, host, RecordsChange::default()).await
    }

    fn announce(&self, action: &Action) -> String {
        let device =
            |id: &str| self.report.disks.iter().find(|it| it.id == id).map_or("a disk", |it| it.device.as_str());
        match action {
            Action::Scan => "Scanning the disks.".to_owned(),
            Action::Add { disk, .. } => format!("Creating an OSD on {}.", device(&disk.id)),
            Action::Adopt { disk } => format!("Adopting {}.", device(disk)),
            Action::Retire { osd } => format!("Stopping {osd}."),
        }
    }

    async fn scan(&mut self, control: &ControlClient) {
        let (scanned, report) = (self.scanner.scan(control, &self.place).await, &mut self.report);
        report.scanned_at = Some(unix_now());
        report.scan_error = scanned.as_ref().err().map(DeployError::one_line);
        report.disks = scanned.unwrap_or_default();
        if let Place::Host(folder) = &self.place
            && let Ok(own) = folder.load()
        {
            (report.rack, report.zone) = (own.rack.map(String::from), own.zone.map(String::from));
        }
    }

    async fn publish(&self, control: &ControlClient, host: &str, with: RecordsChange) -> Result<(), DeployError> {
        let put = records::put(&agent::report_key(host), None, &self.report)?.put;
        Ok(records::change(control, RecordsChange { put, ..with }).await.map(drop)?)
    }
}

fn accept(task: &[u8], now: u64) -> Result<Action, DeployError> {
    match serde_json::from_slice(task) {
        Ok(Task { action: Action::Scan, .. }) => Ok(Action::Scan),
        Ok(Task { expires_at, action }) if now <= expires_at => Ok(action),
        Ok(_) => Err(refusal("the request has expired; check this host's clock, and repeat the request")),
        Err(_) => Err(refusal("the agent does not understand the request; upgrade Ashlar on this host")),
    }
}

fn refusal(what: impl Into<String>) -> DeployError {
    DeployError::Precondition { what: what.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_that_has_expired_or_has_an_unknown_option_is_refused() {
        let task =
            |option| format!(r#"{{"expires_at":100,"action":{{"add":{{"disk":{{"id":"a","{option}":true}}}}}}}}"#);
        assert!(accept(task("wipe").as_bytes(), 100).is_ok());
        assert!(accept(task("wipe").as_bytes(), 101).is_err());
        assert!(accept(task("dry_run").as_bytes(), 100).is_err());
    }
}
