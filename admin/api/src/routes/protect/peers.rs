//! Pairs this cluster with others, and changes and removes its peers.

use super::optional_name;
use crate::error::Result;
use crate::http::{Body, Call, Path, Query};
use crate::routes::Created;
use crate::{target, unix_now};
use ashlar_mirror_link::pairing::{self, PairOptions};
use ashlar_mirror_link::{Peer, PeerChange, Token, invitations, peers, published_endpoint};
use axum::Json;
use axum::response::NoContent;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

const TOKEN_SECONDS: u64 = 3600;

#[derive(Serialize, ToSchema)]
pub struct Pairings {
    /// The address that new peers are given. Null if no API instance has a mirror endpoint.
    endpoint: Option<String>,
    peers: Vec<Pairing>,
    invitations: Vec<PeerInvitation>,
}

#[derive(Serialize, ToSchema)]
struct Pairing {
    name: String,
    address: String,
    bandwidth: Option<u64>,
    pool: Option<String>,
}

#[derive(Serialize, ToSchema)]
struct PeerInvitation {
    name: String,
    expires_at: u64,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewPeerToken {
    /// The name by which this cluster will know the other one.
    name: String,
    /// The address at which the other cluster reaches this one, if that is not the endpoint's.
    advertise: Option<String>,
    /// Gives the other cluster the name, settings and mirrors of an earlier peer.
    replace: Option<bool>,
}

#[derive(Serialize, ToSchema)]
pub struct PeerToken {
    token: String,
    expires_at: u64,
}

/// Has the keys of `NewPeerToken`, and the other cluster's token.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewPeer {
    name: String,
    token: String,
    advertise: Option<String>,
    replace: Option<bool>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PeerSettings {
    address: String,
    /// Bytes per second in each direction. The default is no limit.
    bandwidth: Option<u64>,
    /// The pool of the peer's new replicas. By default the peer chooses.
    pool: Option<String>,
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct PeerRemoval {
    /// Removes a peer that has mirrors, which then stop and keep their data.
    #[serde(default)]
    force: bool,
}

/// Lists all peers with their settings, and the unused invitations.
#[utoipa::path(get, path = "/mirror-pairings", responses((status = 200, body = Pairings)))]
pub async fn list_pairings(call: Call) -> Result<Json<Pairings>> {
    let control = &call.admin.control;
    let read = async { tokio::try_join!(published_endpoint(control), peers(control), invitations(control)) };
    let (endpoint, paired, invited) = call.admin.monitor.unless_outage(read).await??;
    let pairing = |it: Peer| Pairing {
        name: it.name.into(),
        address: it.address,
        bandwidth: it.bandwidth,
        pool: it.pool.map(String::from),
    };
    let invited = invited.into_iter().map(|it| PeerInvitation { name: it.name.into(), expires_at: it.expires_at });
    Ok(Json(Pairings { endpoint, peers: paired.into_iter().map(pairing).collect(), invitations: invited.collect() }))
}

/// Creates a token with which one cluster can pair within an hour. Only its hash is stored.
#[utoipa::path(post, path = "/mirror-tokens", request_body = NewPeerToken, responses((status = 200, body = PeerToken)))]
pub async fn invite_peer(call: Call, Body(new): Body<NewPeerToken>) -> Result<Json<PeerToken>> {
    let options = PairOptions { advertise: new.advertise, replace: new.replace.unwrap_or(false) };
    let expires_at = unix_now() + TOKEN_SECONDS;
    let token = pairing::invite(&call.admin.control, &target::name(&new.name)?, expires_at, &options).await?;
    Ok(Json(PeerToken { token: token.encode(), expires_at }))
}

/// Pairs with the cluster that created a token, if both directions connect.
#[utoipa::path(post, path = "/mirror-peers", request_body = NewPeer, responses((status = 201, body = Created)))]
pub async fn add_peer(call: Call, Body(new): Body<NewPeer>) -> Result<Created> {
    let token: Token = new.token.split_whitespace().collect::<String>().parse()?;
    let options = PairOptions { advertise: new.advertise, replace: new.replace.unwrap_or(false) };
    pairing::add(&call.admin.control, &target::name(&new.name)?, &token, &options, &PeerChange::default()).await?;
    Ok(Created { id: new.name })
}

/// Replaces a peer's settings.
#[utoipa::path(put, path = "/mirror-peers/{id}", request_body = PeerSettings, responses((status = 204)))]
pub async fn change_peer(call: Call, Path(id): Path<String>, Body(new): Body<PeerSettings>) -> Result<NoContent> {
    let pool = optional_name(new.pool.as_deref())?;
    if let Some(pool) = &pool {
        ashlar_protect::find_pool(&call.admin.control, pool).await?;
    }
    let change = PeerChange { address: Some(new.address), bandwidth: Some(new.bandwidth), pool: Some(pool) };
    pairing::set(&call.admin.control, &target::name(&id)?, &change).await?;
    Ok(NoContent)
}

/// Removes a peer and closes its connections, or cancels an invitation.
#[utoipa::path(delete, path = "/mirror-peers/{id}", params(PeerRemoval), responses((status = 204)))]
pub async fn remove_peer(call: Call, Path(id): Path<String>, Query(how): Query<PeerRemoval>) -> Result<NoContent> {
    pairing::remove(&call.admin.control, &target::name(&id)?, how.force).await?;
    Ok(NoContent)
}
