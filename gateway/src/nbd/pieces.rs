//! Splits large write-zeroes requests that allocate space, so that QoS limits apply to them. The limiter admits a
//! request of any length when it has no debt, so an unsplit request would run at full speed. Only NBD has requests that
//! write gigabytes.
//!
//! All pieces are submitted at once. A piece that was delayed here could overwrite data that its client has since
//! written over another connection.

use ashlar_client::OpenVolume;
use ashlar_types::qos::Limits;
use ashlar_types::{BlockDevice, BlockError, BlockOp, BlockReply, BlockRequest, Completions, DeviceInfo, Wait};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The size of the largest NBD write.
const PIECE_BYTES: u64 = 32 << 20;
/// Bounds one request's entries in the volume's queue. Above 2 GiB, the most that QEMU requests, pieces get longer.
const PIECES_MAX: u64 = 64;

pub struct ZeroSplitter(pub Arc<OpenVolume>);

impl ZeroSplitter {
    fn is_limited(&self) -> bool {
        let terms = self.0.terms();
        let terms = terms.borrow();
        terms.volume_limits != Limits::default() || terms.policy.limits != Limits::default()
    }
}

impl BlockDevice for ZeroSplitter {
    fn info(&self) -> DeviceInfo {
        self.0.info()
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
            Arc::new(SplitRequest { tag: request.tag, last: count - 1, completions: completions.clone(), state });
        for tag in 0..count {
            let done = tag * piece_bytes;
            let op =
                BlockOp::WriteZeroes { offset: offset + done, len: piece_bytes.min(len - done), keep_allocated: true };
            self.0.submit(BlockRequest { tag, op }, &whole);
        }
    }

    fn tell_waits(&self) {
        self.0.tell_waits();
    }
}

struct SplitRequest {
    tag: u64,
    /// The tag of the last piece, whose wait reason is reported for the whole request.
    last: u64,
    completions: Arc<dyn Completions>,
    state: Mutex<State>,
}

struct State {
    left: u64,
    /// The first error of any piece.
    error: Option<BlockError>,
}

impl SplitRequest {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Completions for SplitRequest {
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
