//! Creates, changes and removes pairings.
//!
//! The invited cluster sends the token's secret. The inviter connects back, and stores the peer only if that works. The
//! invited cluster stores its record last, so an interrupted pairing is completed by repeating it.

use crate::hello::Request;
use crate::links::Snapshot;
use crate::registry::Invitation;
use crate::tls::{ClusterKey, Identity, key_error};
use crate::token::Secret;
use crate::{Failure, LinkError, Peer, PeerChange, Refusal, Token, check_endpoint, store};
use ashlar_trust::{Fingerprint, tls_provider, unix_now};
use ashlar_types::control::ControlRequest;
use ashlar_types::mirror::{MirrorList, MirrorQuery};
use ashlar_types::records::RecordsChange;
use ashlar_types::{ClusterId, Name};
use ashlar_wire_control::{ControlClient, claim, records};

/// By peer: who is redeeming its token.
const CLAIMS: &str = "mirror-claim/";
/// How many mirrors an error names.
const MIRRORS_SHOWN: usize = 5;

/// The options of either side of a pairing.
#[derive(Clone, Debug, Default)]
pub struct PairOptions {
    /// The address at which the other cluster reaches this one, if not the published one.
    pub advertise: Option<String>,
    /// Lets the other cluster take over a name that is in use, and with it the mirrors of that name.
    pub replace: bool,
}

/// Records the address that new peers are given, and creates the cluster's key if it has none.
pub async fn publish_endpoint(control: &ControlClient, cluster: ClusterId, address: &str) -> Result<(), LinkError> {
    store::update(control, |registry| {
        if registry.key.is_none() {
            registry.key = Some(ClusterKey::generate(cluster)?);
        }
        registry.endpoint = Some(address.to_owned());
        Ok(())
    })
    .await
}

/// Forgets the published address, so that pairing reports a missing endpoint. Existing peers stay.
pub async fn withdraw_endpoint(control: &ControlClient) -> Result<(), LinkError> {
    store::update(control, |registry| Ok(registry.endpoint.take())).await.map(drop)
}

/// Creates a token with which one cluster can become the peer `name`. It replaces any earlier token for that name.
pub async fn invite(
    control: &ControlClient,
    name: &Name,
    expires_at: u64,
    options: &PairOptions,
) -> Result<Token, LinkError> {
    let (_, address) = prepare(control, name, options).await?;
    let mut secret = Secret::default();
    tls_provider().secure_random.fill(&mut secret).map_err(|error| key_error(rustls::Error::from(error)))?;
    let invitation =
        Invitation { name: name.clone(), expires_at, secret_hash: Fingerprint::of(&secret), is_used: false };
    store::update(control, |registry| {
        registry.invite(invitation.clone(), options.replace)?;
        Ok(Token { inviter: registry.key()?.identity(), secret, address: address.clone() })
    })
    .await
}

/// Pairs with the cluster that created `token`. Returns the peer, and this cluster's name there.
pub async fn add(
    control: &ControlClient,
    name: &Name,
    token: &Token,
    options: &PairOptions,
    settings: &PeerChange,
) -> Result<(Peer, Name), LinkError> {
    settings.check()?;
    let (before, own_address) = prepare(control, name, options).await?;
    let address = settings.address.as_ref().unwrap_or(&token.address);
    // A dry run, so that a local refusal does not use up the token.
    before.registry.clone().accept(name, token.inviter, address, options.replace, unix_now())?;
    let request = Request::Pair { secret: token.secret, address: own_address };
    let (_, welcome) = before.dialer()?.call(address, token.inviter, request).await.map_err(|cause| {
        // A cluster changes its key only when it has no token left.
        let cause = if matches!(cause, Failure::OtherKey) { Refusal::UnknownToken.into() } else { cause };
        LinkError::Pair { address: address.clone(), cause }
    })?;
    store::update(control, |registry| {
        if registry.key()?.identity() != before.registry.key()?.identity() {
            return Err(LinkError::Changed);
        }
        let peer = registry.accept(name, token.inviter, address, options.replace, unix_now())?;
        settings.apply(peer);
        Ok((peer.clone(), welcome.name.clone()))
    })
    .await
}

/// The inviter's part of [`add`].
pub(crate) async fn redeem(
    control: &ControlClient,
    snapshot: &Snapshot,
    secret: &Secret,
    caller: Identity,
    address: &str,
) -> Result<Peer, Refusal> {
    let now = unix_now();
    // A dry run, so that only the holder of a valid token can make this cluster connect anywhere.
    let Peer { name, address, .. } = snapshot.registry.clone().redeem(secret, caller, address, now)?;
    let no_way_back = |reason| Refusal::NoWayBack { address: address.clone(), reason };
    let unavailable = |error: LinkError| {
        tracing::warn!(%error, "cannot pair with a mirror peer");
        Refusal::Unavailable
    };
    let claim = records::key(&format!("{CLAIMS}{name}")).map_err(|_| Refusal::Unavailable)?;
    if snapshot.registry.invitations.get(&name).is_some_and(|invitation| !invitation.is_used) {
        match claim::is_uncontested(control, claim.as_str(), secret, caller.certificate).await {
            Ok(true) => {}
            Ok(false) => {
                tracing::warn!(peer = %name, "two clusters have presented one pairing token, and both are refused");
                return Err(Refusal::UsedToken);
            }
            Err(error) => {
                tracing::warn!(%error, "cannot record who presents a pairing token");
                return Err(Refusal::Unavailable);
            }
        }
    }
    check_endpoint(&address).map_err(|error| no_way_back(error.to_string()))?;
    match snapshot.dialer().map_err(unavailable)?.call(&address, caller, Request::Check).await {
        Ok(_) | Err(Failure::Refused(Refusal::NotPaired)) => {}
        Err(Failure::OtherCluster(_) | Failure::OtherKey) => {
            return Err(no_way_back("another cluster answers there".into()));
        }
        Err(failure) => return Err(no_way_back(failure.to_string())),
    }
    let stored = store::update(control, |registry| Ok(registry.redeem(secret, caller, &address, now))).await;
    let peer = stored.map_err(unavailable)??;
    // A claim that stays does no harm, and the next token's replaces it.
    let _ = records::change(control, RecordsChange { delete: vec![claim], ..RecordsChange::default() }).await;
    tracing::info!(peer = %peer.name, cluster = %peer.cluster, address, "paired with a mirror peer");
    Ok(peer)
}

/// Changes a peer's settings. Open connections follow within seconds.
pub async fn set(control: &ControlClient, name: &Name, change: &PeerChange) -> Result<Peer, LinkError> {
    change.check()?;
    store::update(control, |registry| {
        let peer = registry.peers.get_mut(name).ok_or_else(|| LinkError::UnknownPeer(name.clone()))?;
        change.apply(peer);
        Ok(peer.clone())
    })
    .await
}

/// Removes a peer and its token. Returns the peer, unless there was only a token.
pub async fn remove(control: &ControlClient, name: &Name, force: bool) -> Result<Option<Peer>, LinkError> {
    if !force && store::load(control).await?.peers.contains_key(name) {
        let mut mirrors = mirrors_of(control, name).await?;
        if mirrors.len() > MIRRORS_SHOWN {
            let rest = mirrors.split_off(MIRRORS_SHOWN);
            mirrors.push(format!("and {} more", rest.len()));
        }
        if !mirrors.is_empty() {
            return Err(LinkError::InUse { peer: name.clone(), mirrors: mirrors.join(", ") });
        }
    }
    store::update(control, |registry| {
        let peer = registry.peers.get(name).cloned();
        registry.remove(name)?;
        // Nothing depends on the key any more, and this is how an operator replaces a leaked one.
        if registry.peers.is_empty() && registry.invitations.is_empty() {
            registry.key = Some(ClusterKey::generate(registry.key()?.identity().cluster)?);
        }
        Ok(peer)
    })
    .await
}

/// Checks that this cluster can pair under `name`. Returns its state, and the address to give to the other side.
async fn prepare(control: &ControlClient, name: &Name, options: &PairOptions) -> Result<(Snapshot, String), LinkError> {
    let registry = store::load(control).await?;
    let published = registry.endpoint.clone().ok_or(LinkError::NoEndpoint)?;
    let address = options.advertise.clone().unwrap_or(published);
    check_endpoint(&address)?;
    // The new peer could read the mirrors that a forced removal left behind.
    if !options.replace && !registry.peers.contains_key(name) && !mirrors_of(control, name).await?.is_empty() {
        return Err(LinkError::NameHasMirrors(name.clone()));
    }
    Ok((Snapshot { registry }, address))
}

async fn mirrors_of(control: &ControlClient, peer: &Name) -> Result<Vec<String>, LinkError> {
    let query = MirrorQuery { peer: Some(peer.clone()), ..MirrorQuery::default() };
    let list: MirrorList = control.call(ControlRequest::MirrorList(Box::new(query))).await?;
    Ok(list.mirrors.iter().map(|mirror| mirror.name.to_string()).collect())
}
