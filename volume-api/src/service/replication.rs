//! Keeps the copy of the mirrors fresh, and runs the steps of core/replication. Every instance does so: each step is
//! conditional, so a second instance only finds it done.

use super::{ChangeError, Service, unreachable};
use crate::core::replication::{self, Facts, Replication};
use crate::core::{Draft, Fault, State, report};
use ashlar_types::Revision;
use ashlar_types::control::{ControlError, ControlRequest};
use ashlar_types::mirror::{MirrorId, MirrorList};
use ashlar_wire_control::{ControlClientError, FromReply};
use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};
use uuid::Uuid;

/// Between passes while there is work.
const PAUSE: Duration = Duration::from_millis(200);

/// What the last passes found, so that a pass costs nothing for mirrors that have not changed.
#[derive(Default)]
struct Progress {
    /// The count of record changes and the digest of all mirrors, when nothing was left to do.
    idle: Option<(u64, u64)>,
    mirrors: BTreeMap<MirrorId, Visit>,
}

#[derive(Default)]
struct Visit {
    /// The count of record changes and the mirror's revision, when nothing was left to do.
    idle: Option<(u64, Option<Revision>)>,
    /// The time of the last failure, and the record as it was then. A new request does not wait for the retry.
    failed: Option<(Instant, Option<Arc<Replication>>)>,
    logged: String,
}

fn has_mirroring(state: &State) -> bool {
    let mirrors = state.mirrors();
    !mirrors.peers().is_empty() || mirrors.all().next().is_some() || state.all::<Replication>().next().is_some()
}

impl Service {
    /// Sends no request in a cluster without peers.
    pub(crate) async fn refresh_mirrors(&self) -> Result<(), Fault> {
        if !self.look(has_mirroring) {
            return Ok(());
        }
        let _alone = self.listing_mirrors.lock().await;
        // The second list is a whole one.
        for _ in 0..2 {
            let (query, changes) = self.look(|state| (state.mirrors().query(), state.mirrors().record_changes()));
            let list = self.query(ControlRequest::MirrorList(query.into())).await?;
            if self.state.write().unwrap_or_else(PoisonError::into_inner).mirrors_mut().apply(list, changes) {
                break;
            }
        }
        Ok(())
    }

    /// Relies on the task loop to refresh the records.
    pub(super) async fn maintain_replication(&self) {
        let mut progress = Progress::default();
        loop {
            let is_busy = self.look(has_mirroring) && self.replication_pass(&mut progress).await.unwrap_or(false);
            tokio::time::sleep(PAUSE.min(self.pace.look_every)).await;
            if !is_busy {
                let _ = tokio::time::timeout(self.pace.look_every, self.replication_changed.notified()).await;
            }
        }
    }

    /// Takes at most one step for each mirror. Returns whether the next pass should follow soon.
    async fn replication_pass(&self, progress: &mut Progress) -> Result<bool, Fault> {
        self.refresh_mirrors().await?;
        let stamp = self.look(|state| (state.mirrors().record_changes(), MirrorList::digest_of(state.mirrors().all())));
        if progress.idle == Some(stamp) {
            return Ok(false);
        }
        let mirrors = self.read(replication::volumes_by_mirror).await?;
        progress.mirrors.retain(|id, _| mirrors.contains_key(id));
        let mut is_busy = false;
        for (id, volumes) in mirrors {
            is_busy |= self.visit(id, &volumes, stamp.0, progress.mirrors.entry(id).or_default()).await?;
            tokio::task::coop::consume_budget().await;
        }
        progress.idle = progress.mirrors.values().all(|visit| visit.idle.is_some()).then_some(stamp);
        Ok(is_busy)
    }

    async fn visit(&self, id: MirrorId, volumes: &[String], changes: u64, visit: &mut Visit) -> Result<bool, Fault> {
        let record = || self.look(|state| state.get::<Replication>(&id.to_string()).cloned());
        let stamp = (changes, self.look(|state| state.mirrors().get(id).map(|mirror| mirror.revision)));
        let is_failing_over = record().is_some_and(|own| own.is_failing_over());
        let is_pausing =
            visit.failed.as_ref().is_some_and(|(at, then)| at.elapsed() < self.pace.silence_max && *then == record());
        if !is_failing_over && (visit.idle == Some(stamp) || is_pausing) {
            return Ok(false);
        }
        (visit.idle, visit.failed) = (None, None);
        let error = match self.replication_step(id, volumes).await {
            Ok(false) if !is_failing_over => {
                *visit = Visit { idle: Some(stamp), ..Visit::default() };
                return Ok(false);
            }
            Ok(_) | Err(ChangeError::Refused(ControlError::Conflict(_) | ControlError::Undecided)) => return Ok(true),
            Err(error) => error,
        };
        if visit.logged != error.to_string() {
            visit.logged = error.to_string();
            tracing::warn!(mirror = %id, error = visit.logged, "a step of a volume's replication has failed");
        }
        if !matches!(error, ChangeError::Transient(_) | ChangeError::Fault(Fault { code: 503, .. })) {
            let random = Uuid::new_v4();
            let recorded = self.commit(|draft| {
                replication::record_refusal(draft, id, random);
                Ok((!draft.is_empty()).then_some(()))
            });
            recorded.await?;
            // Only the cluster can change its mind while the records and the mirror stay the same.
            match error {
                ChangeError::Refused(_) => visit.failed = Some((Instant::now(), record())),
                _ => visit.idle = Some(stamp),
            }
        }
        Ok(false)
    }

    /// Returns false if there is nothing to do.
    async fn replication_step(&self, id: MirrorId, volumes: &[String]) -> Result<bool, ChangeError> {
        if !self.look(|state| state.mirrors().is_current()) {
            self.refresh_mirrors().await?;
        }
        let mut replicas = Vec::new();
        for name in self.look(|state| replication::unknown_members(state, id)) {
            replicas.push(self.ask(ControlRequest::VolumeShow { name }).await?);
        }
        let pools = if replicas.is_empty() { Arc::default() } else { self.pools().await? };
        let facts = Facts { volumes, replicas: &replicas, pools: &pools, pace: &self.pace, random: Uuid::new_v4() };
        let is_ready = |state: &State| state.mirrors().is_current() && report::oldest(state).is_none();
        let planned = {
            let Some(state) = self.whole_state().filter(|state| is_ready(state)) else { return Ok(true) };
            let mut draft = Draft::new(&state, Service::now(), self.instance);
            replication::step(&mut draft, id, &facts)?;
            draft.finish()
        };
        if planned.records.is_empty() {
            let Some(command) = planned.command else { return Ok(false) };
            return self.ask::<MirrorList>(command).await.map(|_| true);
        }
        let committed = self.commit(|draft| {
            if is_ready(draft.state()) {
                replication::step(draft, id, &facts)?;
            }
            Ok(draft.keys().next().map(|_| ()))
        });
        committed.await.map(|_| true)
    }

    async fn ask<T: FromReply>(&self, request: ControlRequest) -> Result<T, ChangeError> {
        self.cluster.call(request).await.map_err(|error| match error {
            ControlClientError::Refused(ControlError::Unavailable(reason)) => ChangeError::Transient(reason),
            ControlClientError::Refused(refusal) => ChangeError::Refused(refusal),
            error => unreachable(&error).into(),
        })
    }
}
