//! Erasure-coded pools in the simulation: what a seed draws for them, and that every stripe is whole in the end.

use super::verify::Aside;
use super::{Shape, World};
use crate::aim::Aim;
use crate::clock::{MS, SECOND};
use crate::plant::Plant;
use crate::run::Reason;
use crate::workload::WorkloadProfile;
use ashlar_osd_core::erasure::{Codec, ZERO_SHARD};
use ashlar_osd_core::store::api::{ReadKind, ReadOutcome};
use ashlar_osd_core::store::survey::survey;
use ashlar_types::control::{ControlError, ControlReply, ControlRequest};
use ashlar_types::erasure::{Code, Coding, Row};
use ashlar_types::layout::PoolSpec;
use ashlar_types::rng::Rng;
use ashlar_types::view::PgConfig;
use ashlar_types::{BLOCKS_PER_CHUNK, BlockIndex, BlockRange, ChunkId, Crc, OsdId, PgId, Version};
use ashlar_wire::{Change, Content, Message, Prepare};
use std::collections::BTreeMap;

/// Rows of three end a chunk with a short one.
const CODES: [(u8, u8); 8] = [(2, 1), (2, 1), (2, 1), (4, 2), (4, 2), (3, 1), (3, 2), (2, 2)];

/// Of a copy, so that the other seeds stay what they were.
pub(super) fn aims_at_steps(rng: &Rng) -> bool {
    rng.clone().fork(0x3d).permille(150)
}

/// Makes the seed's pool an erasure-coded one, on as many OSDs more as that takes.
pub(super) fn draw(rng: &mut Rng, aim: Aim, shape: &mut Shape, workload: &mut WorkloadProfile) {
    let (k, m) = if aim == Aim::Cluster { CODES[0] } else { *rng.choose(&CODES).expect("not empty") };
    let code = Code::new(k, m).expect("within the limits");
    shape.osds = shape.osds + u32::from(code.shards()) - u32::from(shape.replicas);
    (shape.replicas, shape.code) = (code.shards(), Some(code));
    shape.destage_after = *rng.choose(&[MS, 5 * MS, 50 * MS, 2 * SECOND]).expect("not empty");
    if aim == Aim::FullDisk {
        // Each disk has a part only, and is to get as full.
        shape.disk_bytes -= (16 * u64::from(k - 1) / u64::from(k)) << 20;
        return;
    }
    if rng.permille(500) {
        // The smallest overlay, and more places than it holds.
        shape.disk_bytes = shape.disk_bytes.min(64 << 20);
        workload.add_places(rng.between(4, 12), rng);
    }
    if aim == Aim::Stripes {
        shape.destage_after = shape.destage_after.min(5 * MS);
    }
    if rng.permille(500) || aim == Aim::Stripes {
        workload.filling_permille = rng.between(5, 40);
    }
}

/// Members other than the primary serve only reads of one destaged block. Such a read is stale if a second gateway has
/// written the block, and a gateway with an old view sends few of them before a write teaches it the new epoch.
pub(super) fn favor_member_reads(shape: &mut Shape, workload: &mut WorkloadProfile) {
    (shape.sharers, shape.volumes, shape.destage_after) = (2, 1, MS);
    (workload.read_permille, workload.wide_permille, workload.partial_permille) = (900, 0, 0);
    (workload.zero_permille, workload.filling_permille, workload.compares) = (0, 0, None);
    (workload.pause, workload.in_flight_max) = (5 * MS, 12);
    workload.places.truncate(1);
}

impl World {
    /// A member, other than the primary, at which gateways read one of the hot blocks.
    pub fn hot_keeper(&self, config: &PgConfig, rng: &mut Rng) -> Option<OsdId> {
        let coding = self.truth.codings.get(&config.pg)?;
        let block = (rng.choose(&self.workload.places)? + rng.below(2)) % u64::from(BLOCKS_PER_CHUNK);
        let (_, position) = coding.code.locate(BlockIndex(u16::try_from(block).ok()?));
        let is_keeper = |osd: &OsdId| coding.positions.get(osd) == Some(&position) && config.primary != Some(*osd);
        config.in_sync.iter().copied().find(is_keeper)
    }

    /// The request that makes the pool, if it is such.
    pub(super) fn coded_pool(&self) -> Option<ControlRequest> {
        let (name, code) = (super::operator::pool_name(), self.shape.code?);
        Some(match self.plant {
            Some(Plant::InsyncBelowK) => ControlRequest::pool_create(name, code.shards().min(5), Some(1), None),
            _ => ControlRequest::PoolCreate { spec: Box::new(PoolSpec::coded(name, code, None)), code: Some(code) },
        })
    }

    /// `Plant::InsyncBelowK`: the metadata service takes the pool for a replicated one, which only its views don't say.
    pub(super) fn feign_coding(&self, answer: &mut Result<ControlReply, ControlError>) {
        let (Some(Plant::InsyncBelowK), Some(code), Ok(ControlReply::View(view))) =
            (self.plant, self.shape.code, answer)
        else {
            return;
        };
        for config in view.pgs.values() {
            let mut members = config.members.clone();
            members.sort_unstable();
            let positions = members.into_iter().zip(0..).collect();
            view.codings.insert(config.pg, Coding { code, positions, is_salvaged: false });
        }
    }

    /// As if the primary's memory had failed while it encoded.
    pub(super) fn spoil_parity(&mut self, to: OsdId, message: &mut Message) {
        let Message::Prepare(Prepare { pg, write, payload, .. }) = message else { return };
        let is_parity = self.truth.codings.get(pg).is_some_and(|coding| coding.positions[&to] >= coding.code.data());
        let Change::Coded(coded) = &mut write.change else { return };
        let Some(last) = coded.shards.last_mut().filter(|_| is_parity && !coded.is_destage) else { return };
        let mut bytes = payload.to_vec();
        let at = bytes.len() - ZERO_SHARD.len();
        bytes[at] ^= 1;
        last.content = Content::Here(Crc::of(&bytes[at..]));
        (*payload, self.spoils_parity) = (bytes.into(), false);
    }

    pub(super) fn undestaged(&self) -> Option<String> {
        let has_work = |osd: &&OsdId| self.osds[osd].machine.as_ref().is_some_and(|machine| !machine.is_destaged());
        self.osds.keys().find(has_work).map(|osd| format!("{osd} has something to destage"))
    }

    /// All is destaged: each block with data is in a stripe, all shards of which are of one generation; any `k` of them give all the others, and the
    /// blocks' checksums; and a stripe holds nothing else.
    pub(super) fn check_stripes(&self, stores: &mut BTreeMap<OsdId, Aside>) -> Result<(), Reason> {
        for (pg, coding) in &self.truth.codings {
            let (codec, members) = (Codec::new(coding.code), &self.truth.pgs[pg].in_sync);
            for chunk in stores[&members[0]].chunks(*pg) {
                let mut shards = BTreeMap::new();
                for osd in members {
                    let read = stores.get_mut(osd).expect("mounted").read(*pg, chunk.shards(), ReadKind::Data)?;
                    self.check_data(*osd, &read)?;
                    shards.insert(coding.positions[osd], read);
                }
                let index = stores.get_mut(&members[0]).expect("mounted").read(*pg, chunk, ReadKind::States)?;
                check_chunk((*pg, chunk), coding.code, &codec, &index, &shards.into_values().collect::<Vec<_>>())?;
            }
        }
        Ok(())
    }

    /// X3 of a restore: at no moment does a disk rule out the position that it has in sync.
    pub(super) fn check_positions(&self) -> Result<(), Reason> {
        for (osd, host) in self.osds.iter().filter(|_| !self.truth.codings.is_empty()) {
            let copies = survey(&mut host.disk.reader()).unwrap_or_default().pgs;
            for (pg, coding) in self.truth.codings.iter().filter(|(pg, _)| self.truth.pgs[pg].is_in_sync(*osd)) {
                let position = coding.positions[osd];
                if copies.get(pg).is_some_and(|copy| copy.ruled_out.contains(coding.code.data(), position)) {
                    return Err(Reason::Stores(format!("{osd}: a survey rules out its position {position} in {pg}")));
                }
            }
        }
        Ok(())
    }
}

fn check_chunk(
    of: (PgId, ChunkId),
    code: Code,
    codec: &Codec,
    index: &ReadOutcome,
    shards: &[ReadOutcome],
) -> Result<(), Reason> {
    let blocks: Vec<(Version, Content)> = index.contents().map(|(_, stamp, content)| (stamp, content)).collect();
    for row in code.rows_within(BlockRange::WHOLE) {
        let of_row = &blocks[code.blocks_of(row).first().0.into()..code.blocks_of(row).end().into()];
        let problem = check_row(row, code, codec, of_row, shards);
        problem.map_err(|what| Reason::Stores(format!("{}: row {} of {}: {what}", of.0, row.0, of.1)))?;
    }
    Ok(())
}

fn check_row(
    row: Row,
    code: Code,
    codec: &Codec,
    blocks: &[(Version, Content)],
    shards: &[ReadOutcome],
) -> Result<(), String> {
    let stored = |read: &ReadOutcome| read.data[usize::from(row.0)].clone();
    if blocks.iter().any(|(_, content)| content.is_overlay()) {
        return Err("it has an overlay that nobody is going to destage".to_owned());
    }
    let Some((generation, _)) = blocks.iter().find(|(_, content)| content.is_striped()) else {
        return if shards.iter().all(|read| stored(read).is_empty()) {
            Ok(())
        } else {
            Err("its shards are garbage".to_owned())
        };
    };
    let stamps: Vec<Version> = shards.iter().map(|read| read.state(row.slot()).stamp).collect();
    if stamps.len() != usize::from(code.shards()) || stamps.iter().any(|stamp| stamp != generation) {
        return Err(format!("its blocks are of {generation}, its shards of {stamps:?}"));
    }
    let whole: Vec<_> =
        shards.iter().map(stored).map(|d| if d.is_empty() { ZERO_SHARD[..].into() } else { d }).collect();
    for (position, (_, content)) in blocks.iter().enumerate() {
        if Crc::of(&whole[position]) != content.crc().unwrap_or_else(|| Crc::of(&ZERO_SHARD)) {
            return Err(format!("shard {position} is not {content:?}"));
        }
    }
    // 16+4 has 4,845 of them.
    let stride = if code.shards() > 8 { usize::from(code.data()).pow(3) / 8 + 1 } else { 1 };
    let subsets = subsets(code.shards(), code.data()).into_iter().skip(usize::from(row.0) % stride).step_by(stride);
    for subset in subsets {
        let given = whole.iter().enumerate().map(|(at, shard)| (subset >> at & 1 == 1).then_some(&shard[..]));
        if codec.complete(given).as_ref() != Some(&whole) {
            return Err(format!("the shards {subset:b} don't give the others"));
        }
    }
    Ok(())
}

/// Each choice of `k` out of `n`, as bits.
fn subsets(n: u8, k: u8) -> Vec<u32> {
    match k {
        0 => vec![0],
        _ => (k - 1..n).flat_map(|top| subsets(top, k - 1).into_iter().map(move |rest| rest | 1 << top)).collect(),
    }
}
