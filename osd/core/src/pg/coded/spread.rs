//! Who gets what of a write. Rows that it covers whole become stripes at once. The rest goes into the overlay, whose data only the holders get.

use super::Scheme;
use crate::erasure::ZERO_SHARD;
use crate::pg::Pg;
use crate::pg::primary::Proposal;
use crate::pg::read::join_pieces;
use crate::store::Store;
use ashlar_types::erasure::Row;
use ashlar_types::{BLOCK_BYTES, BlockRange, Crc, OsdId, aligned_payload};
use ashlar_wire::{Change, Coded, Content, Entry, WriteMeta};
use bytes::{Bytes, BytesMut};
use smallvec::SmallVec;
use std::sync::Arc;

const BLOCK: usize = BLOCK_BYTES as usize;

/// New generations of some rows: for each position the entries of its shards and their data. Empty if there are none.
#[derive(Debug, Default)]
pub(in crate::pg) struct Shards(Vec<(Vec<Entry>, Bytes)>);

impl Shards {
    /// For the write as the primary keeps it: only the rows are alike for all members.
    pub(super) fn any_entries(&self) -> Vec<Entry> {
        self.0.first().map(|(entries, _)| entries.clone()).unwrap_or_default()
    }

    /// Plant `ParityFromMixedGenerations`: the shards from this position on stay as they are.
    pub(super) fn forget_from(&mut self, position: usize) {
        self.0.iter_mut().skip(position).for_each(|shards| *shards = Default::default());
    }
}

/// Encodes row after row.
pub(super) struct Encoder<'a> {
    scheme: &'a Scheme,
    shards: Vec<(Vec<Entry>, BytesMut)>,
}

impl<'a> Encoder<'a> {
    /// For at most so many rows that have data.
    pub(super) fn new(scheme: &'a Scheme, rows: usize) -> Encoder<'a> {
        let shards = (0..scheme.code().shards()).map(|_| (Vec::with_capacity(rows), aligned_payload(rows * BLOCK)));
        Encoder { scheme, shards: shards.collect() }
    }

    /// `blocks`: those of the row in order; `None` for one that is not in the stripe.
    pub(super) fn add<'b>(&mut self, row: Row, blocks: impl Iterator<Item = Option<(Crc, &'b [u8])>>) {
        let (data, parity) = self.shards.split_at_mut(self.scheme.code().data().into());
        let entry = |crc: Option<Crc>| Entry { at: row.slot(), content: crc.map_or(Content::Zero, Content::Here) };
        let (mut inputs, mut has_data) = (SmallVec::<&[u8], 16>::new(), false);
        for ((entries, payload), block) in data.iter_mut().zip(blocks.chain(std::iter::repeat(None))) {
            entries.push(entry(block.map(|(crc, _)| crc)));
            payload.extend_from_slice(block.map_or(&[], |(_, bytes)| bytes));
            inputs.push(block.map_or(&ZERO_SHARD[..], |(_, bytes)| bytes));
            has_data |= block.is_some();
        }
        if !has_data {
            return parity.iter_mut().for_each(|(entries, _)| entries.push(entry(None)));
        }
        let mut outputs = SmallVec::<&mut [u8], 4>::new();
        for (_, payload) in parity.iter_mut() {
            let at = payload.len();
            payload.resize(at + BLOCK, 0);
            outputs.push(&mut payload[at..]);
        }
        self.scheme.codec.encode(&inputs, &mut outputs);
        drop(outputs);
        for (entries, payload) in parity {
            entries.push(entry(Some(Crc::of(&payload[payload.len() - BLOCK..]))));
        }
    }

    pub(super) fn finish(self) -> Shards {
        Shards(self.shards.into_iter().map(|(entries, payload)| (entries, payload.freeze())).collect())
    }
}

/// How an undecided write differs from member to member.
#[derive(Debug)]
pub(in crate::pg) struct Spread {
    scheme: Arc<Scheme>,
    /// They get the overlay's entries without its data. Everybody else is a holder, also who joins later (EC1).
    bystanders: SmallVec<OsdId, 8>,
    shards: Shards,
}

impl Spread {
    /// `payload` is the data of the write's overlay.
    pub(in crate::pg) fn share_of(&self, member: OsdId, write: &WriteMeta, payload: &Bytes) -> (WriteMeta, Bytes) {
        let is_holder = !self.bystanders.contains(&member);
        let mut coded = match &write.change {
            Change::Coded(coded) => coded.clone(),
            Change::Write { range, crcs } if !is_holder => Box::new(overlay_write(*range, crcs)),
            _ => return (write.clone(), payload.clone()),
        };
        for entry in coded.blocks.iter_mut().filter(|_| !is_holder) {
            entry.content = entry.content.local().map_or(entry.content, Content::Elsewhere);
        }
        let position = self.scheme.position(member).expect("the view gives each member a position");
        let (entries, shards) = self.shards.0.get(position).cloned().unwrap_or_default();
        coded.shards = entries;
        let overlay = if is_holder { payload.clone() } else { Bytes::new() };
        let payload = if shards.is_empty() { overlay } else { join_pieces(vec![overlay, shards]) };
        (WriteMeta { change: Change::Coded(coded), ..*write }, payload)
    }
}

fn overlay_write(range: BlockRange, crcs: &[Crc]) -> Coded {
    let blocks = range.iter().zip(crcs).map(|(at, crc)| Entry { at, content: Content::Here(*crc) }).collect();
    Coded { range, blocks, shards: Vec::new(), is_destage: false, leaves_clean: false }
}

/// The credit that a write takes. It is the same at all members, whatever each of them keeps, so that their accounts agree with the primary's.
pub(in crate::pg) fn cost_of(coded: &Coded) -> u64 {
    let count = |is_such: fn(Content) -> bool| coded.blocks.iter().filter(|entry| is_such(entry.content)).count();
    match count(Content::is_overlay) + count(Content::is_striped).min(coded.shards.len()) {
        0 => 0,
        blocks => blocks as u64 + Store::pages_of_coded(coded),
    }
}

impl Pg {
    /// Encodes the rows that a client's write covers whole.
    pub(in crate::pg) fn stripe_whole_rows(&self, proposal: &mut Proposal) {
        let (Some(scheme), Change::Write { range, crcs }) = (&self.scheme, &proposal.change) else { return };
        let rows = scheme.code().rows_within(*range);
        if rows.len() == 0 {
            return;
        }
        let mut coded = overlay_write(*range, crcs);
        let mut encoder = Encoder::new(scheme, rows.len());
        let block = |nth: usize| proposal.payload.slice(nth * BLOCK..(nth + 1) * BLOCK);
        for row in rows {
            let blocks = scheme.code().blocks_of(row);
            let first = usize::from(blocks.first().0 - range.first().0);
            let nths = first..first + usize::from(blocks.count());
            encoder.add(row, nths.clone().map(|nth| Some((crcs[nth], &proposal.payload[nth * BLOCK..][..BLOCK]))));
            nths.for_each(|nth| coded.blocks[nth].content = Content::Striped(crcs[nth]));
        }
        let edges = coded.blocks.iter().enumerate().filter(|(_, entry)| entry.content.is_overlay());
        proposal.payload = join_pieces(edges.map(|(nth, _)| block(nth)).collect());
        proposal.shards = encoder.finish();
        coded.shards = proposal.shards.any_entries();
        proposal.change = Change::Coded(Box::new(coded));
    }

    /// Chooses the holders: the primary and `m` more. First those to whom clients go for these blocks, then other ones for each chunk.
    /// `None`: the PG is replicated.
    pub(in crate::pg) fn spread(&self, me: OsdId, write: &WriteMeta, shards: Shards) -> Option<Box<Spread>> {
        let scheme = self.scheme.clone()?;
        let code = scheme.code();
        assert!(
            self.config.in_sync.len() >= code.data().into(),
            "at least k members are in sync: {:?} of {code}",
            self.config
        );
        let others = self.config.in_sync.iter().copied().filter(|member| *member != me);
        let count = self.config.in_sync.len() - 1;
        let mut bystanders: SmallVec<OsdId, 8> =
            others.cycle().skip(write.chunk.index.0 as usize % count).take(count).collect();
        let bit = |block| 1u32 << code.locate(block).1;
        let kept: u32 = match &write.change {
            Change::Write { range, .. } => range.iter().fold(0, |kept, block| kept | bit(block)),
            Change::Coded(coded) => {
                coded.blocks.iter().filter(|e| e.content.is_overlay()).fold(0, |kept, e| kept | bit(e.at))
            }
            Change::Zero { .. } | Change::Merge { .. } => 0,
        };
        bystanders.sort_by_key(|member| scheme.position(*member).is_none_or(|position| kept >> position & 1 == 0));
        bystanders.drain(..count.min(code.parity().into()));
        assert!(
            bystanders.len() < code.data().into(),
            "fewer than k members lack the data: {:?} of {code}",
            self.config
        );
        Some(Box::new(Spread { scheme, bystanders, shards }))
    }
}
