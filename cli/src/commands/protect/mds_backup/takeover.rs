//! `ashlar site takeover|prepare-takeover`: a restore from this site's metadata node and disks alone.

use super::{Restored, apply, files, restored};
use crate::error::CliError;
use crate::output::Output;
use ashlar_deploy::config::{self, MdsConfig};
use ashlar_deploy::place::Place;
use ashlar_deploy::takeover::{self, Participant, refusal};
use ashlar_health::text::name_some;
use ashlar_mds::backup::{self, ClusterState};
use ashlar_system::account::as_owner_of;
use ashlar_trust::known_nodes;
use ashlar_types::control::ControlRequest;
use ashlar_types::survey::Survey;
use ashlar_types::{Level, Name, Revision, tagged};
use serde::Serialize;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

const SPLIT_BRAIN: &str = "if the other site still runs, both accept writes from now on, and those cannot be merged";
const REMOVED_NODE: &str =
    "this node seems to have been removed, and then lacks all later metadata; take over on another host if you can";

pub async fn prepare(place: Option<Place>, file: &Path, mds: String) -> Result<Output, CliError> {
    let place = Place::or_default(place)?;
    let folder = place.host_for("`site prepare-takeover`")?;
    let _lock = folder.lock()?;
    let own = takeover::survey(folder, mds).await?;
    // The file is the proof that this host no longer knows the other site's nodes.
    takeover::follow(folder, &own.mds)?;
    files::write(file, &tagged::encode(&own))?;
    let next = takeover::start_commands(folder)?;
    let text = format!(
        "Give {} to `ashlar site takeover --with` on the host at {}. Afterwards, run here:\n  {}",
        file.display(),
        own.mds,
        next.join("\n  ")
    );
    Ok(Output::new(text, PreparedJson { file: file.to_owned(), osds: own.surveys.len(), next }))
}

pub async fn run(place: Option<Place>, others: &[PathBuf], is_accepted: bool) -> Result<Output, CliError> {
    let place = Place::or_default(place)?;
    let folder = place.host_for("`site takeover`")?;
    let _lock = folder.lock()?;
    if !folder.config("mds").exists() || !folder.keyring().authority().exists() {
        return Err(refusal("run this on a host that has a metadata node and is not a witness").into());
    }
    let old: MdsConfig = config::load(&folder.config("mds"))?;
    if old.allow_plaintext {
        return Err(refusal("allow_plaintext in mds.toml would let the other site back in; remove it").into());
    }
    let node = takeover::sole_node(folder, &old);
    let address = node.peers.first().map(|own| own.address.clone()).unwrap_or_default();
    let mut hosts = vec![takeover::survey(folder, address.clone()).await?];
    for file in others {
        hosts.push(read_participant(file, &hosts[0])?);
    }
    let surveys = hosts.iter().flat_map(|host| &host.surveys).map(|bytes| backup::decode_survey(bytes));
    let surveys: Vec<Survey> = surveys.collect::<Result<_, _>>().map_err(refusal)?;
    let state = as_owner_of(&old.data_dir, || backup::salvage(&old))??;
    if state.level() < Level::OLDEST {
        let why =
            "this node has no metadata of level 7; use the version that last ran here, or see docs/guide/recover.md";
        return Err(refusal(why).into());
    }

    let Restored { mut state, lines: mut risks, .. } = restored(state, &surveys)?;
    risks.extend(blocked_pools(&state, &surveys));
    if known_nodes::load(&folder.keyring().authority()).is_some_and(|nodes| !nodes.contains(&address)) {
        risks.push(REMOVED_NODE.to_owned());
    }
    let mut revoked = Vec::new();
    for (host, change) in takeover::revocations(&state, &hosts)? {
        apply(&mut state, ControlRequest::RecordsChange(Box::new(change)))?;
        risks.push(format!("host {host} is revoked: its disks keep their data, and it can only rejoin empty"));
        revoked.push(host);
    }
    risks.push(SPLIT_BRAIN.to_owned());
    let (mut text, mut next) = (risks.join("\n"), Vec::new());
    if is_accepted {
        as_owner_of(&node.data_dir, || backup::restore(&node, &state))??;
        takeover::switch_to(folder, &node, &address)?;
        next = takeover::start_commands(folder)?;
        let names = name_some(hosts.iter().map(|host| &host.host));
        text += &format!("\n\nThe cluster now consists of {names}. Next steps on this host:\n  {}", next.join("\n  "));
    }
    let undone = "nothing was changed; make sure that the other site is off, and pass --accept-data-loss";
    let json = TakeoverJson { taken_over: is_accepted, risks, revoked, next };
    Ok(Output::new(text, json).failed((!is_accepted).then(|| undone.to_owned())))
}

fn read_participant(file: &Path, own: &Participant) -> Result<Participant, CliError> {
    let other: Participant = tagged::decode(&files::read(file)?)
        .map_err(|_| files::refused(file, "is not a file from `ashlar site prepare-takeover`"))?;
    if other.cluster != own.cluster {
        return Err(files::refused(file, format!("belongs to cluster {}", other.cluster)));
    }
    if other.mds != own.mds {
        return Err(files::refused(
            file,
            format!("is for the node at {}; repeat it with --mds {}", other.mds, own.mds),
        ));
    }
    Ok(other)
}

/// The pools that the surveyed disks cannot serve.
fn blocked_pools(state: &ClusterState, surveys: &[Survey]) -> BTreeSet<String> {
    let view = state.view_since(Revision(0));
    let blocked = view.pgs.values().filter_map(|pg| {
        let copies = pg.in_sync.iter().filter(|osd| surveys.iter().any(|survey| survey.osd == **osd)).count();
        let name = &view.pools.get(&pg.pg.pool).filter(|_| copies < usize::from(pg.min_size))?.name;
        Some(match copies < usize::from(view.data_shards(pg.pg.pool)) {
            true => format!("pool {name} stays unavailable, because these hosts lack some of its current data"),
            false => format!("pool {name} has too few copies on these hosts for writes, until you lower its min-size"),
        })
    });
    blocked.collect()
}

#[derive(Serialize)]
struct PreparedJson {
    file: PathBuf,
    osds: usize,
    next: Vec<String>,
}

#[derive(Serialize)]
struct TakeoverJson {
    taken_over: bool,
    risks: Vec<String>,
    revoked: Vec<Name>,
    /// The commands that start this host's daemons.
    next: Vec<String>,
}
