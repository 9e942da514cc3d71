//! Of a volume: on which OSDs its chunks lie, and which of its placement groups lack something.

use crate::commands::job;
use crate::commands::layout::plan::count;
use crate::commands::osd::or_dash;
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, Table};
use crate::placement;
use ashlar_health::pgs::{PgState, pg_state};
use ashlar_types::control::VolumeInfo;
use ashlar_types::view::{ClusterView, PgConfig};
use ashlar_types::{CHUNK_BYTES, ChunkIndex, Name, OsdId, PgId, format_bytes};
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt::Write as _;

/// The rest of a larger volume is taken to lie as these do.
const CHUNKS_LOOKED_AT: u64 = 1 << 22;
/// PGs that are told by name.
const NAMED: usize = 3;

struct Lies<'a> {
    chunks: u64,
    /// How many of the chunks are in each.
    pgs: Vec<(&'a PgConfig, u64)>,
    osds: BTreeMap<OsdId, u64>,
}

pub async fn explain(control: &Control, name: Name) -> Result<Output, CliError> {
    let (volume, view) = (control.volume(name).await?, control.view().await?);
    let lies = lies(&view, &volume);
    let mut text = describe(&view, &volume, &lies);
    if let Some(origin) = &volume.origin {
        let import = job::imports(control).await?.into_iter().find(|import| import.volume == volume.stable_id());
        let base = import.map_or_else(|| format!("its parent, volume {}", origin.volume_name), |import| import.source);
        let _ = writeln!(text, "base    blocks that this clone has not written are read from {base}");
    }
    Ok(Output::new(text, to_json(&view, &volume, &lies)))
}

fn lies<'a>(view: &'a ClusterView, volume: &VolumeInfo) -> Lies<'a> {
    let chunks = volume.size.div_ceil(u64::from(CHUNK_BYTES));
    let looked_at = chunks.min(CHUNKS_LOOKED_AT);
    let indices = (0..looked_at).filter_map(|chunk| u32::try_from(chunk).ok()).map(ChunkIndex);
    let mut counts: BTreeMap<PgId, u64> = BTreeMap::new();
    for pg in indices.filter_map(|chunk| view.pg_of(volume.pool, volume.placement_key, chunk)) {
        *counts.entry(pg).or_default() += 1;
    }
    // At most 2^32 each.
    let of_all = |count: u64| count * chunks / looked_at;
    let pgs: Vec<_> = counts.iter().filter_map(|(pg, count)| Some((view.pgs.get(pg)?, of_all(*count)))).collect();
    let mut osds = BTreeMap::new();
    for (config, count) in &pgs {
        config.members.iter().for_each(|osd| *osds.entry(*osd).or_default() += count);
    }
    Lies { chunks, pgs, osds }
}

fn describe(view: &ClusterView, volume: &VolumeInfo, lies: &Lies<'_>) -> String {
    let pg_count = view.pools.get(&volume.pool).map_or(0, |pool| pool.pg_count);
    let mut text = format!(
        "volume {} is stored in {} of {pg_count} placement groups of pool {}: {}, {}\n",
        volume.name,
        lies.pgs.len(),
        volume.pool_name,
        format_bytes(volume.size),
        count(usize::try_from(lies.chunks).unwrap_or(usize::MAX), "chunk", "chunks")
    );
    let mut table = Table::new(&["OSD", "HOST", "CHUNKS"]);
    for (osd, chunks) in &lies.osds {
        let host = view.osds.get(osd).map_or("", |info| info.host.as_str());
        table.row([osd.to_string(), or_dash(host), chunks.to_string()]);
    }
    text.push_str(&table.render());
    let _ = writeln!(text, "pool    {}", placement::apart(view, volume.pool).describe());
    let lacking: Vec<(PgId, PgState)> = lies
        .pgs
        .iter()
        .map(|(config, _)| (config.pg, pg_state(config, view)))
        .filter(|(_, s)| *s != PgState::Active)
        .collect();
    for (pg, state) in lacking.iter().take(NAMED) {
        let _ = writeln!(text, "state   {pg} is {}; see `ashlar explain pg {pg}`", state.word());
    }
    let _ = match lacking.len() {
        0 => writeln!(text, "state   all its placement groups are fully in sync"),
        all if all > NAMED => writeln!(text, "        and {} more are not fully in sync", all - NAMED),
        _ => Ok(()),
    };
    text
}

fn to_json(view: &ClusterView, volume: &VolumeInfo, lies: &Lies<'_>) -> VolumeJson {
    let apart = placement::apart(view, volume.pool);
    let pg = |(config, chunks): &(&PgConfig, u64)| {
        let members: Vec<u32> = config.members.iter().map(|osd| osd.0).collect();
        PgJson { pg: config.pg.to_string(), chunks: *chunks, state: pg_state(config, view).word(), members }
    };
    VolumeJson {
        volume: volume.name.clone(),
        pool: volume.pool_name.clone(),
        chunks: lies.chunks,
        failure_domain: apart.wanted.word(),
        failure_domain_met: apart.is_met(),
        osds: lies.osds.iter().map(|(osd, chunks)| OsdChunksJson { osd: osd.0, chunks: *chunks }).collect(),
        pgs: lies.pgs.iter().map(pg).collect(),
        origin: volume.origin.as_ref().map(|origin| origin.volume_name.clone()),
    }
}

#[derive(Serialize)]
struct PgJson {
    pg: String,
    chunks: u64,
    state: &'static str,
    members: Vec<u32>,
}

#[derive(Serialize)]
struct VolumeJson {
    volume: Name,
    pool: Name,
    chunks: u64,
    failure_domain: &'static str,
    failure_domain_met: bool,
    osds: Vec<OsdChunksJson>,
    pgs: Vec<PgJson>,
    origin: Option<Name>,
}

#[derive(Serialize)]
struct OsdChunksJson {
    osd: u32,
    chunks: u64,
}
