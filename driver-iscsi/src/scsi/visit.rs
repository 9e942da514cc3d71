//! What a copy asks of a disk that wasn't given the command: in the name of a session that the same initiator has with it, and held to what holds for that one
//! (S1, S2).

use super::opcode::Needs;
use super::{LogicalUnit, NexusId, Unreached};
use ashlar_types::{BlockOp, DeviceInfo};

impl LogicalUnit {
    /// The name by which an initiator's sessions with other disks are found.
    pub fn initiator(&self, nexus: NexusId) -> Option<String> {
        self.unit.state().nexus(nexus).map(|nexus| nexus.initiator.name.clone())
    }

    /// The session in whose name a copy of this initiator may ask all of this now. `block_bytes` is the logical block length with which the copy
    /// computed its ranges. `look` as for [`LogicalUnit::admit`].
    pub fn receive(
        &self,
        initiator: &str,
        block_bytes: u32,
        ops: &[BlockOp],
        look: &dyn Fn() -> DeviceInfo,
    ) -> Result<NexusId, Unreached> {
        // The ranges would lie at the wrong offsets. After this error the host copies the data itself.
        if block_bytes != self.unit.block_bytes {
            return Err(Unreached::NotHere);
        }
        let end = ops.iter().map(end).try_fold(0, |last, end| Some(end?.max(last))).ok_or(Unreached::Refused)?;
        let blocks = end.div_ceil(u64::from(block_bytes));
        if blocks > self.unit.state().blocks {
            self.observe(&look());
        }
        let writes = ops.iter().any(|op| !matches!(op, BlockOp::Read { .. }));
        let needs = if writes { Needs::Writing } else { Needs::Reading };
        let state = self.unit.state();
        let sessions = state.sessions_of(initiator);
        if sessions.is_empty() {
            return Err(Unreached::NotHere);
        }
        let is_refused = blocks > state.blocks || writes && state.write_protection().is_some();
        // Reservations may admit one of them and not the other.
        let session = sessions.into_iter().find(|session| !is_refused && !state.conflicts(*session, needs));
        session.ok_or(Unreached::Refused)
    }
}

/// Where the range of an operation ends, if it is one that copies ask for.
fn end(op: &BlockOp) -> Option<u64> {
    match op {
        BlockOp::Read { offset, len } => offset.checked_add(u64::from(*len)),
        BlockOp::Write { offset, data } => offset.checked_add(data.len() as u64),
        BlockOp::WriteZeroes { offset, len, .. } => offset.checked_add(*len),
        _ => None,
    }
}
