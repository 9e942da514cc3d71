//! Zeroes that keep their space, in pieces. A limit lets a request of any length go on when nothing is owed, and only NBD has requests that
//! write gigabytes: whole, they would be written at full speed.
//!
//! All pieces are submitted at once. One that was kept back here could land on what its client has written since over another connection.

use ashlar_client::OpenVolume;
use ashlar_types::qos::Limits;
use ashlar_types::{
    BlockDevice, BlockError, BlockOp, BlockReply, BlockRequest, Completions, DeviceInfo, SectorSize, Wait,
};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// As the longest write.
const PIECE_BYTES: u64 = 32 << 20;
/// Bounds what a request takes in the volume's queue. Beyond 2 GiB, the most that QEMU asks for, pieces get longer.
const PIECES_MAX: u64 = 64;

pub struct InPieces(pub Arc<OpenVolume>);

impl InPieces {
    fn is_limited(&self) -> bool {
        let terms = self.0.terms();
        let terms = terms.borrow();
        terms.volume_limits != Limits::default() || terms.policy.limits != Limits::default()
    }
}

impl BlockDevice for InPieces {
    fn info(&self) -> DeviceInfo {
        self.0.info()
    }

    fn sector_size(&self) -> SectorSize {
        self.0.sector_size()
    }

    fn submit(&self, request: BlockRequest, completions: &Arc<dyn Completions>) {
        let (offset, len) = match request.op {
            BlockOp::WriteZeroes { offset, len, keep_allocated: true } if len > PIECE_BYTES && self.is_limited() => {
                (offset, len)
            }
            _ => return self.0.submit(request, completions),
        };
        let piece_bytes = len.div_ceil(PIECES_MAX).next_multiple_of(PIECE_BYTES);
        let count = len.div_ceil(piece_bytes);
        let state = Mutex::new(State { left: count, error: None });
        let whole: Arc<dyn Completions> =
            Arc::new(Whole { tag: request.tag, last: count - 1, completions: completions.clone(), state });
        for tag in 0..count {
            let done = tag * piece_bytes;
            let op =
                BlockOp::WriteZeroes { offset: offset + done, len: piece_bytes.min(len - done), keep_allocated: true };
            self.0.submit(BlockRequest { tag, op }, &whole);
        }
    }

    fn submit_changes(&self, above: ashlar_types::LayerId, request: BlockRequest, completions: &Arc<dyn Completions>) {
        self.0.submit_changes(above, request, completions);
    }

    fn tell_waits(&self) {
        self.0.tell_waits();
    }
}

struct Whole {
    tag: u64,
    /// The piece that speaks for all of what they wait for.
    last: u64,
    completions: Arc<dyn Completions>,
    state: Mutex<State>,
}

struct State {
    left: u64,
    /// The first.
    error: Option<BlockError>,
}

impl Whole {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Completions for Whole {
    fn complete(&self, _: u64, result: Result<BlockReply, BlockError>) {
        let mut state = self.state();
        state.left -= 1;
        state.error = state.error.take().or(result.err());
        if state.left == 0 {
            self.completions.complete(self.tag, state.error.take().map_or(Ok(BlockReply::Done), Err));
        }
    }

    fn waits(&self, piece: u64, wait: Wait) {
        if piece == self.last {
            self.completions.waits(self.tag, wait);
        }
    }
}
