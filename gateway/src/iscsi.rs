//! A gateway's iSCSI side: ties the iSCSI server to the volume library and to what the cluster keeps of targets (`ashlar_types::iscsi`).
//! I1: a target is served here while its record names this gateway, to those whom the record names; a session whose ground is gone ends soon.
//! I2: reservations are answered for when the metadata service has them, and only by who knew the last ones.
//! I3: the volume's attachment and the order of the gateways in the record change together: whoever stands first has the volume.

mod device;
mod discovery;
mod space;
mod volumes;

use crate::clients::Clients;
use crate::config::IscsiConfig;
use crate::error::GatewayError;
use ashlar_client::Gateway;
use ashlar_driver_iscsi::{Server, SessionInfo, Settings};
use ashlar_types::control::ControlError;
use ashlar_types::iscsi::{GATEWAYS, IscsiGateway, IscsiSession, IscsiSessions, SESSIONS};
use ashlar_types::records::{Condition, RecordsChange};
use ashlar_types::{BootId, ClusterId};
use ashlar_wire_control::records::{self, Versioned};
use ashlar_wire_control::{ControlClient, ControlClientError};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
use volumes::Volumes;

/// How often sessions are looked at: whether they may still be, and who has them.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// Others may change the same record at the same time; each try is of one of them that was done.
const TRIES: u32 = 20;
/// Volumes that the metadata service is asked about at a time.
const LEARNING_MAX: usize = 32;
/// Volumes whose sizes are requested in one look. More take turns, so that they do not load the metadata leader.
const LEARNED_PER_LOOK: usize = 100;

/// What a gateway process is to the cluster.
pub struct Portal {
    pub gateway: Gateway,
    pub control: ControlClient,
    pub clients: Clients,
    pub name: String,
    pub boot: BootId,
}

impl Portal {
    fn cluster(&self) -> ClusterId {
        self.gateway.cluster().id()
    }
}

/// Serves until the server is shut down, which is the caller's.
pub async fn serve(portal: Portal, config: &IscsiConfig, grace: Duration) -> Result<Server, GatewayError> {
    let daemon = |what| move |source: std::io::Error| GatewayError::System { what, source };
    let group = register(&portal, None).await?;
    let settings = Settings { allows_md5: config.chap_md5, shutdown_grace: grace, ..Settings::default() };
    let volumes = Arc::new(Volumes::new(portal, config)?);
    let server = Server::new(volumes.clone(), settings);
    let address =
        server.listen(config.listen, group).await.map_err(daemon("cannot listen for iSCSI on iscsi.listen"))?;
    let address = config.advertise.clone().unwrap_or_else(|| address.to_string());
    register(volumes.portal(), Some(&address)).await?;
    tracing::info!(%address, group, "serving iSCSI");
    tokio::spawn(space::watch(volumes.clone(), server.clone()));
    tokio::spawn(look_after(volumes, server.clone()));
    Ok(server)
}

/// Tells where this gateway is reached; it keeps the group that it had, or gets one that no other has. Until the address is known the last
/// one stands: a restart mustn't look like a gateway without iSCSI.
async fn register(portal: &Portal, address: Option<&str>) -> Result<u16, GatewayError> {
    let mut tries = 0;
    loop {
        let (since, known) = records::all_at::<IscsiGateway>(&portal.control, GATEWAYS).await?;
        let own = known.iter().find(|kept| kept.value.name == portal.name);
        let taken: BTreeSet<u16> = known.iter().map(|kept| kept.value.group).collect();
        let free = (1..=u16::MAX).find(|group| !taken.contains(group));
        let group = own.map(|kept| kept.value.group).or(free).ok_or(GatewayError::TooManyPortals)?;
        let address = address.or(own.map(|kept| kept.value.address.as_str())).unwrap_or_default().to_owned();
        let entry = IscsiGateway { name: portal.name.clone(), boot: portal.boot, address, group };
        let mut change = records::put(&format!("{GATEWAYS}{}", portal.name), own.map(|kept| kept.revision), &entry)?;
        if own.is_none() {
            // Else two that are new could take the same.
            change.conditions.push(Condition::Unchanged { prefix: GATEWAYS.into(), since });
        }
        match records::change(&portal.control, change).await {
            Err(ControlClientError::Refused(ControlError::Conflict(_))) if tries < TRIES => tries += 1,
            changed => return Ok(changed.map(|_| group)?),
        }
    }
}

/// For a gateway that no longer serves iSCSI: nobody is sent to its old portal. It keeps its group for when it does again.
pub async fn withdraw(control: &ControlClient, name: &str) -> Result<(), GatewayError> {
    let key = format!("{GATEWAYS}{name}");
    let known: Option<Versioned<IscsiGateway>> = records::one(control, &key).await?;
    let Some(Versioned { revision, value }) = known.filter(|known| !known.value.address.is_empty()) else {
        return Ok(());
    };
    let entry = IscsiGateway { address: String::new(), ..value };
    records::change(control, records::put(&key, Some(revision), &entry)?).await?;
    Ok(())
}

/// I1, and tells the cluster who is logged in.
async fn look_after(volumes: Arc<Volumes>, server: Server) {
    let (mut told, mut tenures) = (None, BTreeMap::new());
    for round in 0.. {
        tokio::time::sleep(LOOK_INTERVAL).await;
        // Listed before the targets are read, so that no session is judged by a record older than its login.
        let sessions = server.sessions();
        if sessions.iter().any(|session| session.target.is_some()) {
            look(&volumes, &server, &sessions, &mut tenures, round).await;
        }
        let sessions = for_the_cluster(volumes.portal(), logged_in(sessions));
        if told.as_ref() != Some(&sessions) && tell(volumes.portal(), &sessions).await {
            told = Some(sessions);
        }
    }
}

fn logged_in(sessions: Vec<SessionInfo>) -> Vec<IscsiSession> {
    let sessions = sessions.into_iter().filter_map(|session| {
        Some(IscsiSession {
            target: session.target?,
            initiator: session.initiator,
            address: session.address.to_string(),
            since: session.since.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs()),
        })
    });
    sessions.collect()
}

fn for_the_cluster(portal: &Portal, mut sessions: Vec<IscsiSession>) -> IscsiSessions {
    let total = sessions.len() as u64;
    sessions.truncate(IscsiSessions::SESSIONS_MAX);
    IscsiSessions { gateway: portal.name.clone(), boot: portal.boot, sessions, total }
}

/// Ends the sessions at volumes that were detached, and those of hosts that a record no longer lets in. Tells the others which gateway has the volume, once it has stayed there: each change makes a host look at its paths anew. `tenures`: what was seen last.
async fn look(
    volumes: &Arc<Volumes>,
    server: &Server,
    sessions: &[SessionInfo],
    tenures: &mut BTreeMap<String, u64>,
    round: usize,
) {
    // Nothing is concluded from a silence.
    let (Ok(targets), Ok(gateways)) = (volumes.targets().await, volumes.gateways().await) else { return };
    let mut targets: BTreeMap<String, _> = targets.into_iter().map(|target| (target.name.clone(), target)).collect();
    let mut in_use: BTreeMap<&str, Vec<&SessionInfo>> = BTreeMap::new();
    for session in sessions {
        session.target.iter().for_each(|name| in_use.entry(name).or_default().push(session));
    }
    tenures.retain(|name, _| in_use.contains_key(name.as_str()));
    for (&name, sessions) in &in_use {
        let Some(target) = targets.get(name) else {
            tracing::info!(target_name = name, "this gateway no longer serves the iSCSI target; closing its sessions");
            server.close_target(name).await;
            continue;
        };
        for session in sessions {
            let initiator = session.initiator.as_str();
            if !volumes::required_access(target, initiator).is_ok_and(|required| required.is_met_by(&session.proved)) {
                tracing::info!(
                    target_name = name,
                    initiator,
                    "an iSCSI session has lost access to its target; closing it"
                );
                server.expel(session);
            }
        }
        let has_stayed = tenures.insert(name.to_owned(), target.tenure) == Some(target.tenure);
        if let Some(unit) = server.unit(name).await.filter(|_| has_stayed) {
            unit.set_groups(volumes::groups(target, &gateways));
        }
    }
    let mut learning = tokio::task::JoinSet::new();
    let turns = in_use.len().div_ceil(LEARNED_PER_LOOK).max(1);
    for target in in_use.keys().skip(round % turns).step_by(turns).filter_map(|name| targets.remove(*name)) {
        if learning.len() >= LEARNING_MAX {
            learning.join_next().await;
        }
        let volumes = volumes.clone();
        learning.spawn(async move { volumes.learn(&target).await });
    }
    learning.join_all().await;
}

async fn tell(portal: &Portal, sessions: &IscsiSessions) -> bool {
    let Ok(key) = records::key(&format!("{SESSIONS}{}", portal.name)) else { return true };
    let value = serde_json::to_vec(sessions).expect("our own structures have a JSON form");
    let change = match sessions.sessions.is_empty() {
        true => RecordsChange { delete: vec![key], ..RecordsChange::default() },
        false => RecordsChange { put: vec![(key, value)], ..RecordsChange::default() },
    };
    records::change(&portal.control, change).await.is_ok()
}
