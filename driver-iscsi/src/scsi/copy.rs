//! EXTENDED COPY (LID1) (SPC-4, 6.5 and 5.17.7): from place to place, within the disk or between it and others, without the initiator. What is read as zeroes is
//! given back rather than written, so that a copy of what is thin is thin. What other disks make of it is in `visit`.

use super::copy_list::{CopyList, Disk, HEADER_BYTES, LISTS_BYTES_MAX, Segment};
use super::copy_results::Ticket;
use super::sense::{Field, Sense, SenseKey, code};
use super::task::{Event, Plan, Work};
use super::transfer::{data_of, failure};
use super::unit::{Call, Unit};
use super::{Answers, NexusId, Progress, Response, Status, Unreached};
use ashlar_types::{BlockError, BlockOp, BlockReply};
use bytes::Bytes;

/// Read at a time, in bytes, and so many of them together.
const PIECE_BYTES: u64 = 1 << 20;
const PIECES_MAX: u64 = 4;
/// Zeroes are looked for in parts as long as this.
const GRAIN_BYTES: usize = 64 << 10;
static ZEROES: [u8; GRAIN_BYTES] = [0; GRAIN_BYTES];

pub(super) fn extended_copy(call: &Call<'_>) -> Result<Plan, Response> {
    let len = call.cdb.u32(10);
    if len == 0 {
        return Ok(Plan::done(Status::Good));
    }
    if len as usize > HEADER_BYTES + LISTS_BYTES_MAX {
        return Err(Sense::too_short().into());
    }
    call.look(); // The ranges come later, with the data.
    let work = Copy {
        by: call.nexus,
        block_bytes: call.unit.block_bytes,
        len: len as usize,
        list: CopyList::default(),
        segment: 0,
        done: 0,
        writing: Vec::new(),
        ticket: None,
    };
    // Pieces as they were read, and one once more where it has to be put together.
    Ok(Plan::receiving(len, work).working_with(((PIECES_MAX + 1) * PIECE_BYTES) as u32))
}

#[derive(Debug)]
struct Copy {
    by: NexusId,
    /// The length of a logical block, which all disks of a copy must share.
    block_bytes: u32,
    /// Of the list, in bytes.
    len: usize,
    list: CopyList,
    /// Which one is being copied, and how many bytes of it are.
    segment: usize,
    done: u64,
    /// The lengths of the writes that are under way; none: it reads.
    writing: Vec<u64>,
    ticket: Option<Ticket>,
}

impl Work for Copy {
    fn on(&mut self, unit: &Unit, event: Event) -> Progress {
        match event {
            Event::Begin(data) if data.len() < self.len => Progress::fail(Sense::too_short()),
            Event::Begin(data) => match self.begin(unit, &data[..self.len]) {
                Ok(()) => self.read(unit),
                Err(response) => Progress::Done(response),
            },
            Event::Batch(answers) if self.writing.is_empty() => self.on_read(answers),
            Event::Batch(answers) => self.on_written(unit, answers),
            Event::Reply(_) | Event::Kept(_) | Event::Drained => unreachable!("it asks for none of them"),
        }
    }
}

impl Copy {
    fn begin(&mut self, unit: &Unit, list: &[u8]) -> Result<(), Response> {
        let mut state = unit.state();
        self.list = CopyList::parse(list, state.identity.naa, self.block_bytes)?;
        self.ticket = Some(state.copies.begin(self.by, self.list.number, self.list.is_held)?);
        Ok(())
    }

    fn ticket(&self) -> &Ticket {
        self.ticket.as_ref().expect("drawn when it began")
    }

    fn present(&self) -> Segment {
        self.list.segments[self.segment]
    }

    fn ask(&self, disk: u16, ops: Vec<BlockOp>) -> Progress {
        let disk = match self.list.disk(disk) {
            Disk::There(naa) => Some(naa),
            Disk::Here | Disk::Nowhere => None,
        };
        Progress::Batch { disk, ops }
    }

    fn read(&mut self, unit: &Unit) -> Progress {
        while let Some(segment) = self.list.segments.get(self.segment).copied() {
            if self.done == 0
                && let Err((disk, code)) = self.check(unit, segment)
            {
                return self.fail(disk, code);
            }
            if self.done < segment.len {
                let end = segment.source + segment.len.min(self.done + PIECES_MAX * PIECE_BYTES);
                let starts = (segment.source + self.done..end).step_by(PIECE_BYTES as usize);
                let read = |offset| BlockOp::Read { offset, len: PIECE_BYTES.min(end - offset) as u32 };
                return self.ask(segment.from, starts.map(read).collect());
            }
            self.segment += 1;
            self.done = 0;
            self.ticket().on_segment();
        }
        self.ticket().end(None);
        Progress::good()
    }

    /// Whether there can be such ranges, this disk has what is to be its own (S2), and may be written. Else which disk of the list is why.
    fn check(&self, unit: &Unit, segment: Segment) -> Result<(), (u16, u16)> {
        let state = unit.state();
        let size = state.blocks * u64::from(self.block_bytes);
        for (disk, offset) in [(segment.from, segment.source), (segment.to, segment.destination)] {
            let most = match self.list.disk(disk) {
                Disk::Nowhere => return Err((disk, code::UNREACHABLE_COPY_TARGET)),
                Disk::Here => size,
                Disk::There(_) => u64::MAX,
            };
            if offset.checked_add(segment.len).is_none_or(|end| end > most) {
                return Err((disk, code::NO_ADDITIONAL_SENSE));
            }
        }
        match state.write_protection() {
            Some(code) if self.list.disk(segment.to) == Disk::Here => Err((segment.to, code)),
            _ => Ok(()),
        }
    }

    fn on_read(&mut self, answers: Answers) -> Progress {
        let segment = self.present();
        let pieces = answers.map_err(unreached).and_then(|answers| {
            answers.into_iter().map(|answer| answer.map(whole).map_err(|error| copy_failure(&error))).collect()
        });
        let pieces: Vec<Bytes> = match pieces {
            Ok(pieces) => pieces,
            Err(code) => return self.fail(segment.from, code),
        };
        let (ops, lengths) = writes(segment.destination + self.done, pieces).into_iter().unzip();
        self.writing = lengths;
        self.ask(segment.to, ops)
    }

    fn on_written(&mut self, unit: &Unit, answers: Answers) -> Progress {
        let (segment, lengths) = (self.present(), std::mem::take(&mut self.writing));
        let answers = match answers {
            Ok(answers) => answers,
            Err(error) => return self.fail(segment.to, unreached(error)),
        };
        for (answer, len) in answers.into_iter().zip(lengths) {
            if let Err(error) = answer {
                return self.fail(segment.to, copy_failure(&error));
            }
            self.done += len;
            self.ticket().on_copied(len);
        }
        self.read(unit)
    }

    /// SPC-4, 5.17.7.4: which segment it was, how many blocks of it are missing if any were written, and which disk is why.
    fn fail(&self, disk: u16, code: u16) -> Progress {
        let missing = (self.present().len - self.done) / u64::from(self.block_bytes);
        let sense = Sense {
            information: (self.done > 0).then_some(missing),
            segment: Some(self.segment as u16),
            field: self.list.described_at(disk).map(|byte| Field::Parameter { byte, bit: None }),
            ..Sense::new(SenseKey::CopyAborted, code)
        };
        self.ticket().end(Some(sense));
        Progress::fail(sense)
    }
}

/// The data of a piece, in one.
fn whole(reply: BlockReply) -> Bytes {
    let mut parts = data_of(reply);
    if parts.len() == 1 { parts.remove(0) } else { parts.concat().into() }
}

/// What puts the pieces there, one behind the other, and how long each write is.
fn writes(mut offset: u64, pieces: Vec<Bytes>) -> Vec<(BlockOp, u64)> {
    let is_zero = |grain: &[u8]| *grain == ZEROES[..grain.len()];
    let mut writes: Vec<(BlockOp, u64)> = Vec::new();
    for mut piece in pieces {
        while !piece.is_empty() {
            let is_hole = is_zero(&piece[..piece.len().min(GRAIN_BYTES)]);
            let alike = piece.chunks(GRAIN_BYTES).take_while(|grain| is_zero(grain) == is_hole);
            let len = alike.map(<[u8]>::len).sum();
            let (data, now) = (piece.split_to(len), len as u64);
            match writes.last_mut() {
                Some((BlockOp::WriteZeroes { len, .. }, total)) if is_hole => {
                    (*len, *total) = (*len + now, *total + now)
                }
                _ if is_hole => {
                    writes.push((BlockOp::WriteZeroes { offset, len: now, keep_allocated: false }, now));
                }
                _ => writes.push((BlockOp::Write { offset, data }, now)),
            }
            offset += now;
        }
    }
    writes
}

fn copy_failure(error: &BlockError) -> u16 {
    match error {
        BlockError::OutOfRange => code::NO_ADDITIONAL_SENSE,
        _ => failure(error).code,
    }
}

fn unreached(error: Unreached) -> u16 {
    match error {
        // Hosts then copy by themselves.
        Unreached::NotHere => code::COPY_TARGET_DEVICE_NOT_REACHABLE,
        Unreached::Refused => code::THIRD_PARTY_DEVICE_FAILURE,
    }
}
