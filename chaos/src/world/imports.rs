//! One volume of a seed is imported live, from a source that is slow and often down. The checker knows the source's data
//! as writes that were acknowledged before all others.

use super::World;
use super::client::volume_name;
use super::operator::pool_name;
use crate::clock::{Instant, MS};
use crate::features::Feature;
use ashlar_history::{OpKind, SECTORS_PER_BLOCK};
use ashlar_types::control::ControlRequest;
use ashlar_types::rng::Rng;
use ashlar_types::source::{Contents, Import, Source};
use ashlar_types::{BLOCK_BYTES, BlockOp, BlockReply, Extent, LayerExtent, LayerId, LayerPlace};
use std::collections::BTreeMap;

const BLOCK: u64 = BLOCK_BYTES as u64;

#[derive(Debug, Default)]
pub(super) struct Imports {
    /// By number. The others are zeroes.
    blocks: BTreeMap<u64, Vec<u8>>,
    /// Like a server without block status, it calls all of its blocks data.
    hides_holes: bool,
    down_until: Instant,
}

impl Imports {
    pub(super) fn answers_at(&self, now: Instant, rng: &mut Rng) -> Instant {
        now.max(self.down_until) + rng.between(1, 120) * MS
    }

    pub(super) fn answer(&self, layer: LayerId, op: &BlockOp) -> BlockReply {
        match *op {
            BlockOp::Read { offset, len } => {
                let (first, mut data) = (offset / BLOCK, vec![0; len as usize + 2 * BLOCK as usize]);
                for (number, block) in self.blocks.range(first..(offset + u64::from(len)).div_ceil(BLOCK)) {
                    data[((number - first) * BLOCK) as usize..][..block.len()].copy_from_slice(block);
                }
                BlockReply::Data(vec![
                    bytes::Bytes::from(data).slice((offset % BLOCK) as usize..).slice(..len as usize),
                ])
            }
            BlockOp::Extents { offset, len } => BlockReply::Extents(self.extents(offset, len)),
            BlockOp::Layers { offset, len, .. } => {
                let place = LayerPlace { id: layer, depth: 0 };
                let in_layer =
                    |it: Extent| LayerExtent { len: it.len, layer: (!it.zero).then_some(place), has_data: !it.zero };
                BlockReply::Layers(self.extents(offset, len).into_iter().map(in_layer).collect())
            }
            _ => unreachable!("a base is only read"),
        }
    }

    fn extents(&self, mut offset: u64, len: u64) -> Vec<Extent> {
        let (end, mut extents) = (offset + len, Vec::<Extent>::new());
        while offset < end {
            let zero = !self.hides_holes && !self.blocks.contains_key(&(offset / BLOCK));
            let len = (offset + 1).next_multiple_of(BLOCK).min(end) - offset;
            match extents.last_mut() {
                Some(last) if last.zero == zero => last.len += len,
                _ => extents.push(Extent { len, allocated: !zero, zero }),
            }
            offset += len;
        }
        extents
    }
}

impl World {
    /// The request that creates this volume, if it is the imported one.
    pub(super) fn import_of(&mut self, volume: u32) -> Option<ControlRequest> {
        if !self.shape.features.has(Feature::Imports) || volume + 1 != self.shape.volumes || self.is_lazy(volume) {
            return None;
        }
        let (size, client) = (self.workload.volume_bytes(), self.next_client_number());
        let places = self.workload.places.clone().into_iter().flat_map(|place| place..place + 8);
        for block in places.filter(|block| block * BLOCK < size) {
            if self.rng.permille(700) && !self.imports.blocks.contains_key(&block) {
                let op =
                    self.history.invoke(client, OpKind::Write, volume, block * SECTORS_PER_BLOCK, SECTORS_PER_BLOCK);
                self.imports.blocks.insert(block, self.history.payload(op));
                self.history.answer(op);
            }
        }
        self.imports.hides_holes = self.rng.permille(500);
        self.operator.jobs.begin();
        let (address, contents) = ("source:10809".to_owned(), Contents::Sampled("0".to_owned()));
        Some(ControlRequest::SourceImport(Box::new(Import {
            name: volume_name(volume),
            pool: Some(pool_name()),
            source: Source { address, export: String::new(), size, contents, uses_tls: false },
            rate: None,
            encrypt: self.has_volume_keys() && self.rng.permille(500),
            sector_size: self.shape.sector_size,
            wipe_freed: false,
        })))
    }

    pub fn stop_source(&mut self, rng: &mut Rng) {
        let span = rng.between(100, 1500) * MS;
        self.trace(|| format!("the source is down for {} ms", span / MS));
        self.imports.down_until = self.now + span;
    }
}
