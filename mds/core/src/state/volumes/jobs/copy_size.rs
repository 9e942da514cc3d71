//! The space that a move or a flatten job still takes in its pool, estimated from the blocks that OSDs report for each
//! layer. All sizes are bytes without replicas or parity. The leader compares them with the room (node/room.rs).

use super::job::JobRecord;
use crate::state::ClusterState;
use crate::state::volumes::backing::Backing;
use crate::state::volumes::space::usage::bytes;
use crate::state::volumes::volume::Description;
use ashlar_types::control::{ControlRequest, Provision};
use ashlar_types::mirror::MirrorAction;
use ashlar_types::{BLOCK_BYTES, JobId, LayerId, Name, OsdId, PoolId};
use std::collections::BTreeMap;

/// The blocks of each layer on all OSDs together.
type Blocks = BTreeMap<LayerId, u64>;

#[derive(Clone, Debug)]
pub(crate) struct CopySize {
    pub(crate) name: Name,
    pub(crate) pool: PoolId,
    pub(crate) bytes: u64,
    /// Whether the volume comes from another pool. Otherwise the end of the job usually frees as much as it has taken.
    pub(crate) is_influx: bool,
    /// Whether the end of a layer can lead to the cutover.
    pub(crate) is_before_cutover: bool,
}

impl ClusterState {
    /// The copies that the request would begin.
    pub(crate) fn requested_copies(&self, request: &ControlRequest, blocks: &Blocks) -> Vec<CopySize> {
        use ControlRequest as R;
        let (request, wants_new_key) =
            if let R::Encrypt(inner) = request { (&**inner, true) } else { (request, false) };
        let idle = |name| self.volume(name).ok().filter(|volume| !self.has_job(volume.id()));
        let copy = match request {
            R::RecordsChange(change) => {
                return change.command.iter().flat_map(|it| self.requested_copies(it, blocks)).collect();
            }
            R::VolumeFlatten { name, .. } => {
                idle(name).map(|volume| self.size_of_fill(self.backing_of(volume), None, blocks))
            }
            R::VolumeMigrate { name, pool, provision, .. } => self.pool_for_volume(Some(pool)).ok().and_then(|to| {
                let volume = idle(name).or(self.volume(name).ok().filter(|volume| self.can_move_on(volume, to)))?;
                Some(match self.keeps_backing(volume, to, wants_new_key) {
                    true => self.size_of_fill(self.backing_of(volume), None, blocks),
                    false => self.size_of_move(
                        self.backing_of(volume),
                        to,
                        *provision,
                        self.needs_target(volume, to, wants_new_key),
                        blocks,
                    ),
                })
            }),
            R::MirrorChange(change) => {
                let (MirrorAction::Configure { settings, .. }, Some(mirror)) = (&change.action, self.mirror(change.id))
                else {
                    return Vec::new();
                };
                let members =
                    mirror.members.iter().zip(settings).filter(|(it, new)| new.encrypted && it.volume.is_some());
                let plain = members
                    .filter_map(|(member, _)| idle(&member.name))
                    .filter(|volume| self.backing_of(volume).key.is_none());
                return plain
                    .map(|volume| {
                        self.size_of_move(self.backing_of(volume), self.backing_of(volume).pool, None, true, blocks)
                    })
                    .collect();
            }
            _ => None,
        };
        copy.into_iter().collect()
    }

    /// The jobs that copy data and are not paused, oldest first.
    pub(crate) fn running_copies(&self, blocks: &Blocks) -> BTreeMap<JobId, CopySize> {
        let copies = self.volumes.jobs.all().filter(|job| job.kind.flattens() && !job.is_paused());
        copies.filter_map(|job| Some((job.id, self.size_of_job(job, blocks)?))).collect()
    }

    fn size_of_job(&self, job: &JobRecord, blocks: &Blocks) -> Option<CopySize> {
        let (backing, to) = (self.backing(job.volume), job.migration());
        if let Some((source, to)) = backing.replaces().zip(to) {
            let mut size = self.size_of_move(self.backing(source), to.pool, to.provision, true, blocks);
            size.bytes = size.bytes.saturating_sub(self.stored(self.layers_in_use(backing.id), blocks));
            return Some(size);
        }
        if let Some(to) = to.filter(|to| to.pool != backing.pool) {
            return Some(self.size_of_move(backing, to.pool, to.provision, false, blocks));
        }
        self.is_open(job).then(|| self.size_of_fill(backing, Some(job), blocks))
    }

    fn size_of_move(
        &self,
        source: &Backing,
        pool: PoolId,
        provision: Option<Provision>,
        has_target: bool,
        blocks: &Blocks,
    ) -> CopySize {
        let Description { name, size, .. } = self.describe(source);
        let layers = self.moving_layers(source.id).into_iter().map(|layer| self.size_of_layer(source, layer, blocks));
        let data = layers.fold(0, u64::saturating_add);
        let is_thick = provision.unwrap_or(self.provision_of(source.id)) != Provision::Thin;
        // Without a target, all data goes into one top layer, which a reservation covers.
        let bytes = match (has_target, is_thick) {
            (true, true) => data.saturating_add(*size),
            (true, false) => data,
            (false, true) => *size,
            (false, false) => data.min(*size),
        };
        CopySize { name: name.clone(), pool, bytes, is_influx: pool != source.pool, is_before_cutover: has_target }
    }

    /// What a volume still copies from its origin.
    fn size_of_fill(&self, backing: &Backing, job: Option<&JobRecord>, blocks: &Blocks) -> CopySize {
        let lowest = self.lowest_layer(backing);
        let (all, present) = match backing.tail() {
            Some((tail, _)) => (self.size_of_layer(backing, tail, blocks), self.stored([tail], blocks)),
            None if lowest == backing.top && backing.reserve.is_some() => (0, 0),
            None => (self.inherited(backing, blocks), self.stored([lowest], blocks)),
        };
        // A clone's own blocks may hide as many of its parent's, or none. Assuming that they do refuses no job that fits,
        // and one block for the rest stops the job at the margin.
        let may_have_more = backing.tail().is_none() && all > job.map_or(0, JobRecord::filled);
        let data = all.saturating_sub(present).max(u64::from(may_have_more) * u64::from(BLOCK_BYTES));
        // The OSDs have yet to report a new reservation.
        let asked = if self.is_reserving(backing.id) { self.describe(backing).size } else { 0 };
        CopySize {
            name: self.describe(backing).name.clone(),
            pool: backing.pool,
            bytes: data.min(job.map_or(u64::MAX, JobRecord::range_left)).saturating_add(asked),
            is_influx: backing.origin.is_some_and(|origin| self.backing(origin.volume).pool != backing.pool),
            is_before_cutover: false,
        }
    }

    /// A lowest layer brings the data of a clone's ancestors along.
    fn size_of_layer(&self, backing: &Backing, layer: LayerId, blocks: &Blocks) -> u64 {
        let (backing, layer) = self.source_of(backing, layer);
        let own = self.stored([layer], blocks);
        let is_lowest = self.volumes.layers.get(&layer).is_some_and(|record| record.parent.is_none());
        match self.base_of(backing).filter(|_| is_lowest && backing.tail().is_none()) {
            Some(origin) => own
                .saturating_add(self.inherited(backing, blocks))
                .min(origin.size.max(own).max(self.describe(backing).size)),
            None => own,
        }
    }

    fn inherited(&self, backing: &Backing, blocks: &Blocks) -> u64 {
        let layers = self.origins(backing).flat_map(|origin| self.chain(origin.layer));
        self.stored(layers, blocks).min(backing.origin.map_or(0, |origin| origin.size))
    }

    fn stored(&self, layers: impl IntoIterator<Item = LayerId>, blocks: &Blocks) -> u64 {
        let of = |layer| {
            let pool = self.backing(self.volumes.layers.get(&layer)?.volume).pool;
            Some(self.usable_bytes(pool, bytes(*blocks.get(&layer)?)))
        };
        layers.into_iter().filter_map(of).fold(0, u64::saturating_add)
    }

    /// The bytes that can be written to the pool until the first of its OSDs has used up its `room`. `None` if `room` is
    /// unknown for an OSD that is up, or for all.
    pub(crate) fn room_of_pool(&self, pool: PoolId, room: impl Fn(OsdId) -> Option<u64>) -> Option<u64> {
        let mut pgs: BTreeMap<OsdId, u128> = BTreeMap::new();
        self.placement
            .pgs()
            .of_pool(pool)
            .flat_map(|config| &config.members)
            .for_each(|osd| *pgs.entry(*osd).or_default() += 1);
        let shards = u128::from(self.pg_count(pool)) * self.in_sync_min(pool) as u128;
        let known = pgs.into_iter().filter(|(osd, _)| self.is_up(*osd) || room(*osd).is_some());
        // `None` sorts first.
        let least = known.map(|(osd, pgs)| Some(u128::from(room(osd)?) * shards / pgs)).min()??;
        Some(u64::try_from(least).unwrap_or(u64::MAX))
    }

    /// The pool's name, and what an operator can do about a job that has no room there.
    pub(crate) fn room_advice(&self, pool: PoolId, job: Option<JobId>) -> (&Name, String) {
        let ways = "delete volumes, empty the bin (`ashlar bin purge --all`)";
        let advice = match job.and_then(|job| self.volumes.jobs.get(job)) {
            Some(job) => format!("{ways}, add OSDs, or {}", self.way_out(job.id, self.backing(job.volume))),
            None => format!("{ways}, or add OSDs"),
        };
        (self.last_pool_name(pool), advice)
    }
}
