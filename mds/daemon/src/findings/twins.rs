//! R17: keeps a second machine from acting as a daemon that is alive, as a cloned host would
//! (docs/internals/monitoring.md#twins). Records tell the next leader where each daemon runs, and the health checks
//! which ones have a twin.

mod claims;
#[cfg(test)]
mod tests;

use crate::caller::Caller;
use crate::node_thread::NodeHandle;
use crate::sole_process::STANDING_BY;
use ashlar_health::findings::{WHEREABOUTS, Whereabouts};
use ashlar_mds_core::state::ClusterState;
use ashlar_trust::hosts::{AGENT_REPORTS, AGENT_TASKS};
use ashlar_trust::{Identity, Role};
use ashlar_types::control::{ControlError, ControlReply, ControlRequest};
use ashlar_types::monitoring::{DaemonId, DaemonKind};
use ashlar_types::records::{RecordKey, RecordsChange};
use ashlar_wire_control::{Machine, records};
use claims::{Claims, Purpose};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The records that are put, and those that are deleted, in one second.
const CHANGES_MAX: usize = 256;

pub(crate) struct Twins {
    node: NodeHandle,
    /// With the term in which they were restored.
    claims: Mutex<(u64, Claims)>,
    /// Held while they are restored, since all daemons come to a new leader at once.
    restoring: tokio::sync::Mutex<()>,
}

impl Twins {
    /// Starts a task, which ends with the node.
    pub(crate) fn start(node: NodeHandle) -> Arc<Twins> {
        let twins = Arc::new(Twins { node, claims: Mutex::default(), restoring: tokio::sync::Mutex::default() });
        let own = twins.clone();
        tokio::spawn(async move {
            tokio::select! {
                () = own.keep_stored() => {}
                () = own.node.stopped() => {}
            }
        });
        twins
    }

    /// Refuses a request in the name of a daemon that runs on another machine.
    pub(crate) async fn admit(
        &self,
        who: Option<&Identity>,
        from: Option<&Machine>,
        request: &ControlRequest,
    ) -> Result<(), ControlError> {
        let (Some(from), Some((daemon, purpose))) = (from, subject(who, request)) else { return Ok(()) };
        if !self.is_current() {
            self.restore().await?;
        }
        self.lock().1.admit(&daemon, from, purpose)
    }

    /// Notes an authorised request of an OSD for the health checks. The node itself decides between OSDs, by their disks.
    pub(crate) fn on_osd(&self, osd: &DaemonId, from: &Machine) {
        if self.is_current() {
            let _ = self.lock().1.admit(&osd.to_string(), from, Purpose::Run);
        }
    }

    fn lock(&self) -> MutexGuard<'_, (u64, Claims)> {
        self.claims.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_current(&self) -> bool {
        let is_leader = self.node.published().borrow().is_leader;
        is_leader && self.lock().0 == self.node.pace().term()
    }

    /// Fails unless this node leads. A follower must not pass a request on, because it may be elected meanwhile.
    async fn restore(&self) -> Result<(), ControlError> {
        let _restoring = self.restoring.lock().await;
        if self.is_current() {
            return Ok(());
        }
        let (term, mut stored) = (self.node.pace().term(), Vec::new());
        let read = |request: ControlRequest| async move {
            match self.ask(request).await {
                Ok(ControlReply::Records(page)) => Ok(page),
                // The caller's own request has had no effect.
                Ok(_) | Err(ControlError::Undecided) => Err(ControlError::Busy),
                Err(refusal) => Err(refusal),
            }
        };
        records::scan(read, WHEREABOUTS, |record| stored.extend(Whereabouts::of(&record))).await?;
        let mut claims = self.lock();
        if claims.0 != term {
            *claims = (term, Claims::restore(stored));
        }
        Ok(())
    }

    async fn ask(&self, request: ControlRequest) -> Result<ControlReply, ControlError> {
        let answer = self.node.request(Caller::Health, request).await;
        answer.unwrap_or_else(|denial| Err(ControlError::Invalid(denial.to_string())))
    }

    async fn keep_stored(&self) {
        loop {
            tokio::time::sleep(Duration::from_secs(1)).await;
            if !self.is_current() {
                continue;
            }
            self.lock().1.on_second();
            let wanted = self.wanted_records();
            let change = self.node.inspect(move |state| difference(state, wanted)).await;
            if let Some(change) = change.filter(|change| !change.put.is_empty() || !change.delete.is_empty()) {
                // The next second repeats a change that fails.
                let _ = self.ask(ControlRequest::RecordsChange(Box::new(change))).await;
            }
        }
    }

    fn wanted_records(&self) -> BTreeMap<RecordKey, Vec<u8>> {
        let (claims, mut wanted) = (self.lock(), BTreeMap::new());
        for (daemon, found) in claims.1.whereabouts() {
            // A loopback address means nothing to a leader on another machine.
            let is_for_next_leader = !daemon.starts_with("osd.") && !found.address.is_loopback();
            if (is_for_next_leader || !found.twins.is_empty())
                && let Ok(key) = RecordKey::new(&format!("{WHEREABOUTS}{daemon}"))
            {
                wanted.insert(key, serde_json::to_vec(&found).expect("our own structures have a JSON form"));
            }
        }
        wanted
    }
}

fn difference(state: &ClusterState, mut wanted: BTreeMap<RecordKey, Vec<u8>>) -> RecordsChange {
    let mut delete = Vec::new();
    for (_, record) in state.records_below(WHEREABOUTS) {
        match wanted.get(&record.key).map(|value| value[..] == record.value[..]) {
            Some(true) => {
                wanted.remove(&record.key);
            }
            Some(false) => {}
            None => delete.push(record.key.clone()),
        }
    }
    delete.truncate(CHANGES_MAX);
    RecordsChange { put: wanted.into_iter().take(CHANGES_MAX).collect(), delete, ..RecordsChange::default() }
}

/// The OSD that sends this request when it starts, or while it runs.
pub(crate) fn osd_of(request: &ControlRequest) -> Option<DaemonId> {
    match request {
        ControlRequest::OsdStart { process, .. } => Some(process.osd.into()),
        ControlRequest::DaemonReport(report) if report.id.kind == DaemonKind::Osd => Some(report.id.clone()),
        _ => None,
    }
}

/// The daemon in whose name a request is made, unless it is an OSD or the access rules will refuse the caller.
///
/// Requests within a session have none: the guests of a displaced gateway keep what nobody has taken from them.
fn subject(who: Option<&Identity>, request: &ControlRequest) -> Option<(String, Purpose)> {
    use ControlRequest as R;
    let own = |role: Role| who.filter(|who| who.role == role).map(|who| who.name.as_str());
    let of_gateway = |name: &str| DaemonId::new(DaemonKind::Gateway, name);
    let (id, purpose) = match request {
        R::RegisterGateway { gateway, .. } | R::GatewayHeartbeat { gateway, .. } => (of_gateway(gateway), Purpose::Run),
        R::DaemonReport(report) if report.info.address == STANDING_BY => (report.id.clone(), Purpose::StandBy),
        R::DaemonReport(report) if report.is_stopping => (report.id.clone(), Purpose::Stop),
        R::DaemonReport(report) => (report.id.clone(), Purpose::Run),
        R::OpenAttachment { gateway, .. } | R::JobTake { gateway, .. } | R::ClientsReport { gateway, .. } => {
            (of_gateway(gateway), Purpose::Act)
        }
        R::ActivityReport(report) => (of_gateway(&report.gateway), Purpose::Act),
        R::PathReport(report) => (report.from.clone(), Purpose::Act),
        R::RecordsOf { prefix, .. } if prefix.starts_with(AGENT_TASKS) || prefix.starts_with(AGENT_REPORTS) => {
            return own(Role::Osd).map(|host| (format!("agent.{host}"), Purpose::Run));
        }
        R::RecordsChange(_) if own(Role::Osd).is_some() => {
            return own(Role::Osd).map(|host| (format!("agent.{host}"), Purpose::Act));
        }
        // A hypervisor's takeover and the switch of an iSCSI or NVMe path fence too.
        R::Attach { .. } | R::Detach { .. } | R::RecordsChange(_) => (of_gateway(own(Role::Gateway)?), Purpose::Act),
        // An API instance names itself by its `listen` address, and reports as `HOST:PORT`.
        R::DutyTake { holder, .. } => {
            let (host, (_, port)) = (who?.name.as_str(), holder.rsplit_once(':')?);
            (DaemonId::new(DaemonKind::Api, format!("{host}:{port}")), Purpose::Act)
        }
        _ => return None,
    };
    let is_entitled = |who: &Identity| match (id.kind, who.role) {
        (DaemonKind::Gateway, Role::Gateway) => who.name.as_str() == id.name,
        (DaemonKind::Gateway | DaemonKind::Api, Role::Api | Role::Admin) | (DaemonKind::Mds, Role::Mds) => true,
        _ => false,
    };
    let is_valid = id.kind != DaemonKind::Osd && id.name.len() <= RecordKey::BYTES_MAX;
    (is_valid && who.is_none_or(is_entitled)).then(|| (id.to_string(), purpose))
}
