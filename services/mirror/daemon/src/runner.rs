//! Runs a [`Driver`] for each peer, in the one API instance that has this duty.

use crate::messages::{self, Reply, Request};
use crate::site::Site;
use crate::{MirrorError, change, list, now_ms, random_id, receive};
use ashlar_mirror_core::{Action, Driver, Listing, Outcome};
use ashlar_mirror_link::{Connection, Peer, peers};
use ashlar_runner::{Duty, Kind, Source, Worker};
use ashlar_types::Name;
use ashlar_types::control::ControlError;
use ashlar_types::error_text::one_line;
use ashlar_types::mirror::{MirrorChange, MirrorId};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};

const DUTY_SECONDS: u32 = 5;
const IDLE_PAUSE: Duration = Duration::from_millis(500);
/// A round visits every mirror in both clusters, so the pause doubles once nothing has happened for this long.
const DORMANT_AFTER: Duration = Duration::from_secs(8);
/// Lets the steps of a round finish, so that one round serves many of them.
const ROUND_PAUSE: Duration = Duration::from_millis(20);

pub(crate) struct Peers {
    site: Site,
    duty: Duty,
}

impl Peers {
    pub(crate) fn new(site: Site, instance: String) -> Peers {
        Peers { duty: Duty::new(site.control.clone(), "mirrors", instance, DUTY_SECONDS), site }
    }
}

impl Source for Peers {
    const KIND: Kind = Kind::Mirror;
    /// It includes the peer's pool, so that a new one restarts the task.
    type Id = String;
    type Task = Peer;

    async fn claim(&mut self, _: &[&String]) -> Option<BTreeMap<String, Peer>> {
        let mut peers = peers(&self.site.control).await.ok()?;
        if !peers.is_empty() && !self.duty.take().await? {
            peers.clear();
        }
        Some(
            peers
                .into_iter()
                .map(|peer| (format!("{}/{}", peer.name, peer.pool.as_ref().map_or("", Name::as_str)), peer))
                .collect(),
        )
    }

    fn start(&self, peer: Peer, worker: Worker) -> JoinHandle<()> {
        tokio::spawn(worker.run(Runner::new(self.site.clone(), peer).run()))
    }
}

struct Runner {
    site: Site,
    peer: Peer,
    driver: Driver,
    connection: Option<Connection>,
    is_reachable: Option<bool>,
    work: JoinSet<(MirrorId, Outcome)>,
    /// Dropping one cancels that mirror's work.
    cancellers: BTreeMap<MirrorId, oneshot::Sender<()>>,
    active_at: Instant,
}

impl Runner {
    fn new(site: Site, peer: Peer) -> Runner {
        Runner {
            site,
            driver: Driver::new(peer.name.clone()),
            peer,
            connection: None,
            is_reachable: None,
            work: JoinSet::new(),
            cancellers: BTreeMap::new(),
            active_at: Instant::now(),
        }
    }

    async fn run(mut self) {
        loop {
            if let Err(error) = self.round().await {
                tracing::debug!(peer = %self.peer.name, error = one_line(&error), "cannot list the mirrors");
            }
            sleep(ROUND_PAUSE).await;
            // The peer often reacts to a step soon, so the pause grows with the time since the last one.
            let idle = self.active_at.elapsed();
            let pause = if idle < DORMANT_AFTER { (idle / 2).min(IDLE_PAUSE) } else { 2 * IDLE_PAUSE };
            let mut ended = None;
            if self.work.is_empty() {
                sleep(pause).await;
            } else {
                ended = timeout(pause, self.work.join_next()).await.ok().flatten();
            }
            while let Some(result) = ended.take().or_else(|| self.work.try_join_next()) {
                let (id, outcome) = result.expect("work ends only with this set");
                if outcome == Outcome::Done {
                    self.active_at = Instant::now();
                }
                self.cancellers.remove(&id);
                self.driver.on_outcome(now_ms(), id, outcome);
            }
        }
    }

    async fn round(&mut self) -> Result<(), MirrorError> {
        let now = now_ms();
        let local = list(&self.site.control, self.driver.local_query()).await?;
        let remote = self.list_remote().await.map_err(|error| one_line(&error));
        if self.is_reachable.replace(remote.is_ok()) != Some(remote.is_ok()) {
            match &remote {
                Ok(_) => tracing::info!(peer = %self.peer.name, "connected to the peer"),
                Err(error) => tracing::warn!(peer = %self.peer.name, error, "cannot reach the peer"),
            }
        }
        let actions = self.driver.on_round(now, local, remote, self.peer.pool.as_ref(), &mut random_id);
        for action in actions {
            match action {
                Action::Step(step) => self.start(step, false),
                Action::Receive(begin) => self.start(begin, true),
                Action::Cancel(id) => drop(self.cancellers.remove(&id)),
                Action::Record(request) => drop(self.site.control.request(request).await),
            }
        }
        Ok(())
    }

    async fn list_remote(&mut self) -> Result<Listing, MirrorError> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.site.connect_checked(&self.peer.name).await?,
        };
        let request = Request::List { since: self.driver.remote_since(), only: None };
        let Reply::Listing(listing) = messages::ask(&mut connection, &request).await? else {
            return Err(MirrorError::UnexpectedMessage);
        };
        self.connection = Some(connection);
        Ok(listing)
    }

    fn start(&mut self, step: MirrorChange, is_transfer: bool) {
        let (site, id, unfit) = (self.site.clone(), step.id, self.driver.unfit_attempt(&step));
        let (canceller, cancelled) = oneshot::channel();
        self.cancellers.insert(id, canceller);
        self.work.spawn(async move {
            tokio::select! {
                outcome = perform(&site, step, is_transfer, unfit) => (id, outcome),
                _ = cancelled => (id, Outcome::Superseded),
            }
        });
    }
}

async fn perform(site: &Site, step: MirrorChange, is_transfer: bool, unfit: Option<(Name, u64)>) -> Outcome {
    let name = step.name.clone();
    let result = if is_transfer {
        receive::receive(site, step, unfit).await
    } else {
        change(&site.control, step).await.map(drop)
    };
    match result {
        Ok(()) => Outcome::Done,
        Err(error) if matches!(error.refusal(), Some(ControlError::Conflict(_))) => Outcome::Superseded,
        Err(error) => {
            let error = one_line(&error);
            tracing::warn!(mirror = %name, error, "a step of the mirror failed and will be retried");
            Outcome::Failed(error)
        }
    }
}
