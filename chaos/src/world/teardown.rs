//! An optional last phase: volumes and pools are labelled, renamed and deleted while daemons crash. All space must be
//! freed, also on an OSD that is down when its pool is deleted.

use super::{Input, Phase, World};
use crate::clock::{Instant, MS, SECOND};
use crate::net::ProcId;
use crate::run::Reason;
use ashlar_types::control::{ControlError, ControlReply, ControlRequest, PropertyChange};
use ashlar_types::{Name, OsdId};

/// Of the seeds that would otherwise end with their volumes in place.
pub(super) const PERMILLE: u64 = 150;
const TIMEOUT: Instant = 90 * SECOND;
const LABEL: &str = "next-name";

fn renamed(name: &Name) -> Name {
    Name::new(&format!("{name}-renamed")).expect("a valid name")
}

impl World {
    pub(super) fn begin_teardown(&mut self) {
        use ControlRequest as R;
        self.trace(|| "volumes and pools are renamed and deleted".to_owned());
        (self.phase, self.phase_until) = (Phase::Teardown, self.now + TIMEOUT);
        let pools: Vec<Name> = self.truth.pools.values().map(|pool| pool.name.clone()).collect();
        let mut script: Vec<_> =
            pools.iter().map(|name| R::PoolRename { name: name.clone(), to: renamed(name) }).collect();
        script.extend(self.end_mirrors());
        for volume in self.volumes_alive() {
            let (name, to) = (volume.name.clone(), renamed(&volume.name));
            let changes = vec![PropertyChange::SetLabel { key: LABEL.to_owned(), value: to.to_string() }];
            script.extend(volume.attachments.into_iter().map(|held| R::Detach { name: held.name, gateway: None }));
            script.extend([
                R::VolumeUpdate { name: name.clone(), changes },
                R::VolumeRename { name, to: to.clone() },
                R::VolumeShow { name: to.clone() },
                R::VolumeDelete { name: to, with_snapshots: true },
            ]);
        }
        script.extend(pools.iter().map(|name| R::PoolDelete { name: renamed(name) }));
        script.into_iter().for_each(|request| self.ask_as_operator(request));
        self.crash_some_osd();
    }

    pub(super) fn on_teardown_answer(&mut self, request: &ControlRequest, result: Result<ControlReply, ControlError>) {
        let is_show = matches!(request, ControlRequest::VolumeShow { .. });
        let is_expected = match &result {
            Err(refusal @ (ControlError::Busy | ControlError::Unavailable(_) | ControlError::WrongState(_))) => {
                self.trace(|| format!("{request:?} waits: {refusal}"));
                return self.put(self.now + 20 * MS, ProcId::Operator, Input::WatchAgain);
            }
            Ok(ControlReply::Volume(info)) if is_show => {
                info.properties.labels.get(LABEL).is_some_and(|label| label == info.name.as_str())
            }
            // A request is sent again if its answer is lost.
            Ok(_) | Err(ControlError::NotFound { .. }) => !is_show,
            Err(_) => false,
        };
        if !is_expected {
            return self.fail(Reason::Setup(format!("{request:?} was answered {result:?}")));
        }
        self.operator.script.pop_front();
        self.ask_next();
        match (self.rng.below(16), self.mds_leader()) {
            (0, _) => self.crash_some_osd(),
            (1, Some(leader)) => {
                self.crash_mds(leader);
                self.restart_mds_in(leader, 300 * MS);
            }
            _ => {}
        }
    }

    fn crash_some_osd(&mut self) {
        let osds: Vec<OsdId> = self.osds.keys().copied().collect();
        let osd = *self.rng.choose(&osds).expect("a cluster has OSDs");
        let (power, down) = (self.rng.permille(500), self.rng.between(50, 4000) * MS);
        self.crash_osd_for(osd, power, down);
    }

    /// Returns what is still left, if anything.
    pub(super) fn teardown_remainder(&self) -> Option<String> {
        if let Some(request) = self.operator.script.front() {
            return Some(format!("{request:?} has not succeeded"));
        }
        if !self.truth.pools.is_empty() || !self.truth.pgs.is_empty() {
            return Some("the view still has pools or PGs".to_owned());
        }
        let busy =
            self.osds.iter().find(|(_, osd)| osd.machine.as_ref().is_none_or(|it| it.active_pgs().next().is_some()));
        busy.map(|(osd, _)| format!("{osd} is down or still leads a PG")).or_else(|| self.unfreed())
    }
}
