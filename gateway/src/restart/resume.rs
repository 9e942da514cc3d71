//! The successor's side of a restart in place: it reopens the volumes of the connections that it has inherited.

use super::Restarted;
use crate::config::GatewayConfig;
use crate::nbd::Volumes;
use crate::outage::outlast;
use crate::vhost::Left;
use ashlar_client::{Gateway, OpenError, OpenVolume};
use ashlar_driver_nbd::{Export, OpenError as Refusal, Origin, Parked, Server};
use ashlar_types::control::AttachmentInfo;
use ashlar_types::error_text::reasons;
use ashlar_types::{DiskName, SessionId, StableId};
use ashlar_wire_control::ControlClientError;
use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant, SystemTime};
use tokio::task::JoinSet;

/// How long guests wait for the metadata service or a barrier before they are disconnected. Until then, the gateway
/// takes no request to restart or to disconnect.
const RESUME_LIMIT: Duration = Duration::from_secs(600);

/// What all claims of one restart share.
#[derive(Debug)]
pub(crate) struct Resumption {
    gateway: Gateway,
    /// Whether this process has its predecessor's boot id and sessions.
    has_sessions: bool,
    deadline: Instant,
    lost: AtomicUsize,
}

/// The right of an old session's connections to go on (G2).
#[derive(Clone, Debug)]
pub(crate) struct Claim {
    resumption: Arc<Resumption>,
    name: DiskName,
    session: SessionId,
    /// The attachment that the session had before this process fenced its predecessor. `None` if the session goes on.
    before: Option<Box<AttachmentInfo>>,
}

/// The NBD connections of each claim.
pub(crate) type Claimed = Vec<(Claim, Vec<(OwnedFd, Parked)>)>;

impl Resumption {
    /// The predecessor has already `lost` some connections.
    pub(crate) fn new(gateway: Gateway, has_sessions: bool, lost: usize) -> Arc<Resumption> {
        Arc::new(Resumption {
            gateway,
            has_sessions,
            deadline: Instant::now() + RESUME_LIMIT,
            lost: AtomicUsize::new(lost),
        })
    }

    fn may_wait(&self, error: &ControlClientError) -> bool {
        (error.is_outage() || matches!(error, ControlClientError::Rollback(_))) && Instant::now() < self.deadline
    }

    fn lose(&self, name: &DiskName, connections: usize, error: &str) {
        tracing::error!(volume = %name, connections, error, "cannot resume connections after the restart; closing them");
        self.lost.fetch_add(connections, Ordering::Relaxed);
    }

    /// Sorts out the connections that may go on. This comes before the process opens anything, which may end the old
    /// sessions. Each vhost-user socket comes back, with a claim if its front end may go on.
    pub(crate) async fn claim(
        self: &Arc<Self>,
        config: &GatewayConfig,
        nbd: Vec<(OwnedFd, Parked)>,
        vhost: Vec<Left>,
    ) -> (Claimed, Vec<(Left, Option<Claim>)>) {
        // None of them has TLS, which may be required from now on.
        let may_be_plain = |origin| match origin {
            Origin::Tcp(_) => config.nbd_tls.is_none(),
            Origin::Unix { .. } => !config.is_tls_on_socket(),
        };
        let mut of_nbd: BTreeMap<(DiskName, SessionId), Vec<(OwnedFd, Parked)>> = BTreeMap::new();
        for (socket, parked) in nbd.into_iter().filter(|(_, parked)| may_be_plain(parked.peer.origin)) {
            let Ok(name) = parked.export.parse() else { continue };
            of_nbd.entry((name, SessionId(parked.grant))).or_default().push((socket, parked));
        }
        let key_of = |left: &Left| Some((left.name.clone(), left.session?));
        let claims = self.claims(of_nbd.keys().cloned().chain(vhost.iter().filter_map(key_of)).collect()).await;
        let claim_of = |key: &(DiskName, SessionId), connections| match &claims[key] {
            Ok(claim) => claim.clone(),
            Err(error) => {
                self.lose(&key.0, connections, error);
                None
            }
        };
        let claimed = of_nbd.into_iter().filter_map(|(key, all)| Some((claim_of(&key, all.len())?, all))).collect();
        let with_claim = |left| {
            let claim = key_of(&left).and_then(|key| claim_of(&key, 1));
            (left, claim)
        };
        (claimed, vhost.into_iter().map(with_claim).collect())
    }

    /// For each session its claim, `None` if it was fenced, or why that is unknown.
    async fn claims(
        self: &Arc<Self>,
        sessions: BTreeSet<(DiskName, SessionId)>,
    ) -> BTreeMap<(DiskName, SessionId), Result<Option<Claim>, String>> {
        let claim = |(name, session): &(DiskName, SessionId), before| Claim {
            resumption: self.clone(),
            name: name.clone(),
            session: *session,
            before,
        };
        if self.has_sessions || sessions.is_empty() {
            return sessions.into_iter().map(|key| (key.clone(), Ok(Some(claim(&key, None))))).collect();
        }
        // First: a session that holds afterwards is of the generation that is listed.
        let listed = outlast("listing attachments", |error| self.may_wait(error), || self.gateway.list()).await;
        let attachments: BTreeMap<DiskName, AttachmentInfo> = match listed {
            Ok(listed) => listed.into_iter().map(|attachment| (attachment.name.clone(), attachment)).collect(),
            Err(error) => return sessions.into_iter().map(|key| (key, Err(reasons(&error)))).collect(),
        };
        let mut asking = JoinSet::new();
        for key in sessions {
            let claim = attachments.get(&key.0).map(|before| claim(&key, Some(Box::new(before.clone()))));
            let this = self.clone();
            asking.spawn(async move {
                let ask = || this.gateway.is_granted(&key.0, key.1);
                let granted = outlast("checking a session", |error| this.may_wait(error), ask).await;
                (key, granted.map(|holds| claim.filter(|_| holds)).map_err(|error| reasons(&error)))
            });
        }
        asking.join_all().await.into_iter().collect()
    }

    /// Serves the NBD connections again. `resuming` does so for vhost-user meanwhile.
    pub(crate) async fn adopt(
        self: Arc<Self>,
        server: Server,
        volumes: Volumes,
        claimed: Claimed,
        resuming: JoinSet<bool>,
        began: SystemTime,
    ) -> Restarted {
        // One request replaces two for each volume. If it fails, each volume asks for itself.
        let barred = volumes.clearances.barred().await.ok().map(|barred| Arc::new(BTreeSet::from_iter(barred)));
        let adopt = |(claim, all): (Claim, _)| claim.adopt(server.clone(), volumes.clone(), barred.clone(), all);
        let adopting: JoinSet<usize> = claimed.into_iter().map(adopt).collect();
        let connections = adopting.join_all().await.into_iter().sum();
        let vhost_user_connections = resuming.join_all().await.into_iter().map(usize::from).sum();
        let (lost, milliseconds) = (self.lost.load(Ordering::Relaxed), began.elapsed().unwrap_or_default().as_millis());
        Restarted { connections, vhost_user_connections, lost, milliseconds }
    }
}

impl Claim {
    /// Opens the volume for so many connections. `None` if they were fenced or are lost.
    pub(crate) async fn reopen(&self, connections: usize) -> Option<Arc<OpenVolume>> {
        let (resumption, name) = (&self.resumption, self.name.to_string());
        let may_wait = |error: &OpenError| match error {
            OpenError::Control { source, .. } => resumption.may_wait(source),
            OpenError::Fencing { .. } => Instant::now() < resumption.deadline,
            _ => false,
        };
        // An open claims whatever is attached under the name by now.
        let continues = |open: &OpenVolume| match &self.before {
            Some(before) => open.succeeds(before),
            None => open.session() == self.session,
        };
        match outlast("reopening a volume", may_wait, || resumption.gateway.open(&name)).await {
            Ok(open) if continues(&open) => return Some(open),
            Ok(_) | Err(OpenError::NotAttached { .. } | OpenError::Fenced { .. }) => {
                tracing::warn!(volume = %name, "the volume was detached or taken over; closing its connections");
            }
            Err(error) => self.lose(connections, &reasons(&error)),
        }
        None
    }

    pub(crate) fn lose(&self, connections: usize, error: &str) {
        self.resumption.lose(&self.name, connections, error);
    }

    /// Returns how many connections go on.
    async fn adopt(
        self,
        server: Server,
        volumes: Volumes,
        barred: Option<Arc<BTreeSet<StableId>>>,
        all: Vec<(OwnedFd, Parked)>,
    ) -> usize {
        let Some(volume) = self.reopen(all.len()).await else { return 0 };
        if self.name.snapshot.is_none() && barred.is_some_and(|barred| !barred.contains(&volume.stable_id())) {
            volumes.clearances.clear(&volume);
        }
        let (name, mut count) = (self.name.to_string(), 0);
        for (socket, mut parked) in all {
            parked.find_source(&socket);
            let asked = if parked.asked.is_empty() { name.clone() } else { parked.asked.clone() };
            let may_wait =
                |error: &Refusal| matches!(error, Refusal::Unavailable(_)) && Instant::now() < self.resumption.deadline;
            let export = || volumes.export(volume.clone(), &asked, &parked.peer);
            match outlast("checking access to a volume", may_wait, export).await {
                Ok(export) => match server.adopt(socket, parked, export.clone()) {
                    Ok(()) => {
                        count += 1;
                        // Its guest is waiting, and is on record already unless the predecessor is older.
                        tokio::spawn(async move { export.on_chosen().await });
                    }
                    Err(error) => self.lose(1, &error.to_string()),
                },
                Err(Refusal::Busy(error) | Refusal::Forbidden(error)) => {
                    tracing::warn!(volume = %name, error, "a client may no longer use the volume; closing its connection");
                }
                Err(error) => self.lose(1, &error.to_string()),
            }
        }
        count
    }
}
