//! `ashlar mirror peer token|add|list|set|remove`.

use crate::args::PeerCommand;
use crate::commands::cluster::enrol::token_text;
use crate::commands::time::utc;
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, Table, note};
use ashlar_mirror_link::{Invitation, Links, Peer, PeerChange, pairing};
use ashlar_trust::unix_now;
use ashlar_types::{Name, format_bytes, rounded_duration};
use serde::Serialize;
use std::io::IsTerminal;

pub async fn run(control: &Control, command: PeerCommand) -> Result<Output, CliError> {
    let client = control.client();
    match command {
        PeerCommand::Token { pair, expires } => {
            let expires_at = unix_now() + expires;
            let token = pairing::invite(client, &pair.peer, expires_at, &pair.options()).await?;
            if std::io::stdout().is_terminal() {
                note(&format!(
                    "On {}, paste the token into `ashlar mirror peer add NAME -` within {}, with a NAME for this cluster. It connects to {}.",
                    pair.peer,
                    rounded_duration(expires),
                    token.address()
                ));
            }
            let json = TokenJson { name: pair.peer, token: token.encode(), address: token.address(), expires_at };
            Ok(Output::new(&json.token, &json))
        }
        PeerCommand::Add { pair, token, settings } => {
            let token = token_text(token.concat())?.parse()?;
            let settings = check_pool(control, settings.into()).await?;
            let (peer, known_as) = pairing::add(client, &pair.peer, &token, &pair.options(), &settings).await?;
            let text = format!("paired with {} at {}, which knows this cluster as {known_as}", peer.name, peer.address);
            Ok(Output::new(text, AddedJson { peer: peer.into(), known_as }))
        }
        PeerCommand::List => list(control).await,
        PeerCommand::Set { peer, settings } => {
            let peer = PeerJson::from(pairing::set(client, &peer, &check_pool(control, settings.into()).await?).await?);
            let [address, bandwidth, pool] = peer.settings();
            Ok(Output::new(format!("peer {}: address {address}, bandwidth {bandwidth}, pool {pool}", peer.name), peer))
        }
        PeerCommand::Remove { peer, force } => {
            let was_paired = pairing::remove(client, &peer, force).await?.is_some();
            let text = match was_paired {
                true => format!("peer {peer} removed; remove this cluster there too"),
                false => format!("token for {peer} cancelled"),
            };
            Ok(Output::new(text, RemovedJson { name: peer, was_paired }))
        }
    }
}

async fn check_pool(control: &Control, change: PeerChange) -> Result<PeerChange, CliError> {
    if let Some(Some(name)) = &change.pool
        && !control.pools().await?.iter().any(|pool| pool.name == *name)
    {
        return Err(CliError::NotFound { what: format!("pool {name} does not exist; see `ashlar pool list`") });
    }
    Ok(change)
}

async fn list(control: &Control) -> Result<Output, CliError> {
    let links = Links::new(control.client().clone());
    let start_check = |peer: Peer| {
        let links = links.clone();
        tokio::spawn(async move {
            let error = links.check(&peer.name).await.err().map(|error| CliError::from(error).one_line());
            CheckedJson { peer: peer.into(), reachable: error.is_none(), error }
        })
    };
    let checks: Vec<_> = ashlar_mirror_link::peers(control.client()).await?.into_iter().map(start_check).collect();
    let mut peers = Vec::new();
    for check in checks {
        peers.push(check.await.expect("a check does not panic"));
    }
    let unused =
        |Invitation { name, expires_at, .. }| UnusedJson { name, expires_at, expired: expires_at <= unix_now() };
    let tokens = ashlar_mirror_link::invitations(control.client()).await?.into_iter().map(unused).collect();
    let list = ListJson { peers, tokens };
    Ok(Output::new(list.text(), list))
}

#[derive(Serialize)]
struct ListJson {
    peers: Vec<CheckedJson>,
    tokens: Vec<UnusedJson>,
}

impl ListJson {
    fn text(&self) -> String {
        let mut table = Table::new(&["NAME", "STATE", "ADDRESS", "BANDWIDTH", "POOL", "CLUSTER"]);
        for CheckedJson { peer, reachable, .. } in &self.peers {
            let ([address, bandwidth, pool], state) =
                (peer.settings(), if *reachable { "reachable" } else { "unreachable" });
            table.row([peer.name.to_string(), state.into(), address, bandwidth, pool, peer.cluster.clone()]);
        }
        let mut lines: Vec<String> = self.peers.iter().filter_map(|peer| peer.error.clone()).collect();
        for UnusedJson { name, expires_at, expired } in &self.tokens {
            lines.push(format!(
                "the token for {name} {} at {}",
                if *expired { "expired" } else { "expires" },
                utc(*expires_at)
            ));
        }
        match (self.peers.is_empty(), lines.is_empty()) {
            (true, true) => "no peers; invite a cluster with `ashlar mirror peer token NAME`".into(),
            (true, false) => lines.join("\n"),
            (false, _) => table.render() + &lines.join("\n"),
        }
    }
}

#[derive(Serialize)]
struct PeerJson {
    name: Name,
    cluster: String,
    address: String,
    bandwidth: Option<u64>,
    pool: Option<Name>,
    paired_at: u64,
}

impl From<Peer> for PeerJson {
    fn from(Peer { name, cluster, address, bandwidth, pool, paired_at, .. }: Peer) -> PeerJson {
        PeerJson { name, cluster: cluster.to_string(), address, bandwidth, pool, paired_at }
    }
}

impl PeerJson {
    fn settings(&self) -> [String; 3] {
        let bandwidth = self.bandwidth.map_or("unlimited".into(), |rate| format!("{}/s", format_bytes(rate)));
        [self.address.clone(), bandwidth, self.pool.as_ref().map_or("(any)".into(), Name::to_string)]
    }
}

#[derive(Serialize)]
struct CheckedJson {
    #[serde(flatten)]
    peer: PeerJson,
    reachable: bool,
    error: Option<String>,
}

#[derive(Serialize)]
struct AddedJson {
    #[serde(flatten)]
    peer: PeerJson,
    known_as: Name,
}

#[derive(Serialize)]
struct TokenJson<'a> {
    name: Name,
    token: String,
    address: &'a str,
    expires_at: u64,
}

#[derive(Serialize)]
struct UnusedJson {
    name: Name,
    expires_at: u64,
    expired: bool,
}

#[derive(Serialize)]
struct RemovedJson {
    name: Name,
    was_paired: bool,
}
