//! A gateway's iSCSI side: ties the iSCSI server to the volume library and to what the cluster keeps of targets (`ashlar_types::iscsi`).
//! I1: a target is served here while its record names this gateway, to those whom the record names; a session whose ground is gone ends soon.
//! I2: reservations are answered for when the metadata service has them, and only by who knew the last ones.

mod discovery;
mod pass;
mod space;
mod volumes;

use crate::config::IscsiConfig;
use crate::error::GatewayError;
use crate::targets::{POLL_INTERVAL, Portal, Targets};
use ashlar_driver_iscsi::{Server, SessionInfo, Settings};
use ashlar_types::iscsi::{IscsiSession, IscsiSessions, SESSIONS};
use ashlar_types::records::RecordsChange;
use ashlar_wire_control::records;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
use volumes::Volumes;

/// Serves until the server is shut down, which is the caller's.
pub async fn serve(portal: Portal, config: &IscsiConfig, grace: Duration) -> Result<Server, GatewayError> {
    let daemon = |what| move |source: std::io::Error| GatewayError::System { what, source };
    let group = portal.register(None).await?;
    let settings = Settings { allows_md5: config.chap_md5, shutdown_grace: grace, ..Settings::default() };
    let served = Targets::new(portal);
    let server = Server::new(Arc::new(Volumes::new(served.clone(), config)?), settings);
    let address =
        server.listen(config.listen, group).await.map_err(daemon("cannot listen for iSCSI on iscsi.listen"))?;
    let address = config.advertise.clone().unwrap_or_else(|| address.to_string());
    served.portal.register(Some(&address)).await?;
    tracing::info!(%address, group, "serving iSCSI");
    tokio::spawn(space::watch(served.clone(), server.clone()));
    tokio::spawn(look_after(served, server.clone()));
    Ok(server)
}

/// I1, and tells the cluster who is logged in.
async fn look_after(served: Arc<Targets>, server: Server) {
    let (mut told, mut tenures) = (None, BTreeMap::new());
    for round in 0..=usize::MAX {
        tokio::time::sleep(POLL_INTERVAL).await;
        // Listed before the targets are read, so that no session is judged by a record older than its login.
        let sessions = server.sessions();
        if sessions.iter().any(|session| session.target.is_some()) {
            look(&served, &server, &sessions, &mut tenures, round).await;
        }
        let sessions = for_the_cluster(&served.portal, logged_in(sessions));
        if told.as_ref() != Some(&sessions) && tell(&served.portal, &sessions).await {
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
    served: &Arc<Targets>,
    server: &Server,
    sessions: &[SessionInfo],
    tenures: &mut BTreeMap<String, u64>,
    round: usize,
) {
    // Nothing is concluded from a silence.
    let (Ok(targets), Ok(gateways)) = (served.all().await, served.gateways().await) else { return };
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
    served.learn_some(in_use.keys().filter_map(|name| targets.remove(*name)).collect(), round).await;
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
