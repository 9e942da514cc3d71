//! Carries out the planner's decisions, one turn at a time.
//!
//! Several coordinators at once only waste work: each turn changes the record that it has read, or nothing.

use crate::core::{Action, Decision, MAINTENANCE_SECONDS, Plan, Planner};
use crate::{Upgrade, evidence, store};
use ashlar_types::Revision;
use ashlar_types::control::{ControlError, ControlRequest};
use ashlar_wire_control::records::{RecordsError, Versioned};
use ashlar_wire_control::{ControlClientError, MetadataService};

/// A coordinator that was held up for more seconds than this looks again before it orders a restart.
const EVIDENCE_LIFETIME: u64 = 10;

#[derive(Debug)]
pub struct Coordinator {
    host: String,
    planner: Planner,
    /// The record's revision after the last turn, if that has succeeded.
    revision: Option<Revision>,
    started_at: u64,
}

impl Coordinator {
    pub fn new(host: String) -> Coordinator {
        Coordinator { host, planner: Planner::default(), revision: None, started_at: 0 }
    }

    /// Notes that a turn was left out.
    pub fn skip_turn(&mut self) {
        self.revision = None;
    }

    /// Returns the upgrade after this turn, or `None` if there is none under way. `read_clock` is monotonic, in seconds.
    pub async fn turn(
        &mut self,
        service: &dyn MetadataService,
        read_clock: impl Fn() -> u64,
    ) -> Result<Option<Upgrade>, RecordsError> {
        let clock = read_clock();
        let known = self.revision.take();
        let Some(last) = store::load(service).await?.filter(|last| !last.value.state.is_over()) else {
            return Ok(None);
        };
        if std::mem::replace(&mut self.started_at, last.value.started_at) != last.value.started_at {
            self.planner = Planner::default();
        } else if known != Some(last.revision) {
            self.planner.on_gap();
        }
        let (cluster, view) = evidence::gather(service).await?;
        // The planner asks about each of its three batches at most twice.
        let Decision { mut next, actions } = loop {
            match self.planner.decide(&last.value, &cluster, clock) {
                Plan::Decided(decision) => break *decision,
                Plan::Ask(question) => {
                    let outage = evidence::what_if(service, &view, &question).await?;
                    self.planner.on_answer(question, outage, clock);
                }
            }
        };
        if read_clock() - clock > EVIDENCE_LIFETIME && next.step != last.value.step {
            return Ok(Some(last.value));
        }
        let mut revision = last.revision;
        if next != last.value {
            next.coordinator = Some(self.host.clone());
            revision = store::save(service, Some(&last), &next).await?;
        }
        for action in actions {
            if !self.act(service, &action, cluster.now).await? {
                break;
            }
            if let Action::EnterMaintenance(host) = action {
                let Some(confirmed) = confirm_maintenance(service, &host).await? else { break };
                revision = if confirmed.value == next { confirmed.revision } else { revision };
            }
        }
        self.revision = Some(revision);
        Ok(Some(next))
    }

    /// Returns false if the leader has refused.
    async fn act(&mut self, service: &dyn MetadataService, action: &Action, now: u64) -> Result<bool, RecordsError> {
        let request = match action.clone() {
            Action::EnterMaintenance(host) => {
                ControlRequest::MaintenanceEnter { host, seconds: MAINTENANCE_SECONDS, at: now }
            }
            Action::ExitMaintenance(host) => ControlRequest::MaintenanceExit { host },
            Action::Lead(node) => ControlRequest::MdsLead { node },
        };
        let refusal = match service.request(request).await {
            Ok(_) => None,
            Err(error @ ControlClientError::Refused(_)) if !error.is_outage() => Some(error.to_string()),
            Err(error) => return Err(error.into()),
        };
        let is_done = refusal.is_none();
        if let Action::EnterMaintenance(_) = action {
            self.planner.on_maintenance(refusal);
        }
        Ok(is_done)
    }
}

/// Makes sure that the record answers for a maintenance that has just begun, or else ends it and returns `None`.
///
/// A cancellation or another coordinator may have seen the host outside maintenance and dropped it, and then nobody would
/// end it. Storing the record again makes such a change fail if it is still under way.
async fn confirm_maintenance(
    service: &dyn MetadataService,
    host: &str,
) -> Result<Option<Versioned<Upgrade>>, RecordsError> {
    for _ in 0..store::ATTEMPTS {
        let last = store::load(service).await?;
        let Some(last) = last.filter(|it| !it.value.state.is_over() && it.value.maintenance.contains(host)) else {
            break;
        };
        match store::save(service, Some(&last), &last.value).await {
            Err(RecordsError::Control(ControlClientError::Refused(ControlError::Conflict(_)))) => {}
            saved => return saved.map(|revision| Some(Versioned { revision, ..last })),
        }
    }
    service.request(ControlRequest::MaintenanceExit { host: host.to_owned() }).await?;
    Ok(None)
}
