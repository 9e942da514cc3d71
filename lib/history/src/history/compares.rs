//! Compare-and-writes of a history (C6): what they expect, and what their answers say.

use super::{History, OpKind, OpRef, Operation, SECTORS_PER_BLOCK, Value, Violation, fill_sector};
use ashlar_types::SECTOR_BYTES;
use std::collections::BTreeMap;

impl History {
    /// What the last answers said of these sectors; `None` if there was none to one of them.
    pub(super) fn newest_of(&self, volume: u32, first_sector: u64, sectors: u64) -> Option<Vec<Value>> {
        (first_sector..first_sector + sectors).map(|sector| self.newest.get(&(volume, sector)).copied()).collect()
    }

    /// Whether a compare-and-write would know what to expect.
    pub fn is_known(&self, volume: u32, first_sector: u64, sectors: u64) -> bool {
        self.newest_of(volume, first_sector, sectors).is_some()
    }

    /// A write was answered.
    pub(super) fn note_written(&mut self, op: OpRef) {
        let o = self.op(op);
        let value = if o.kind == OpKind::Zero { Value::ZERO } else { Value(op.0) };
        let (volume, sectors) = (o.volume, o.first_sector..o.first_sector + o.sectors);
        self.newest.extend(sectors.map(|sector| ((volume, sector), value)));
    }

    /// The data that a compare-and-write expects.
    pub fn expected(&self, op: OpRef) -> Vec<u8> {
        let o = self.op(op);
        let mut bytes = vec![0; o.expected.len() * SECTOR_BYTES as usize];
        let sectors = bytes.as_chunks_mut::<{ SECTOR_BYTES as usize }>().0.iter_mut().zip(o.first_sector..);
        for ((bytes, sector), value) in sectors.zip(&o.expected).filter(|(_, value)| **value != Value::ZERO) {
            // A clone may have it from its origin.
            fill_sector(OpRef(value.0), self.op(OpRef(value.0)).volume, sector, bytes);
        }
        bytes
    }

    /// A compare-and-write was answered: this byte is not what it expected. So it never takes effect, and its client has read what lies before.
    pub fn differ(&mut self, op: OpRef, at: u32) {
        let position = self.next_position();
        self.refuse(op);
        let o = self.op(op).clone();
        let same = usize::try_from(at / SECTOR_BYTES).expect("small");
        let of = |from: usize, seen: &[Value], expected: &[Value]| Operation {
            kind: OpKind::Read,
            first_sector: o.first_sector + from as u64,
            sectors: seen.len().max(expected.len()) as u64,
            answered: Some(position),
            seen: seen.to_vec(),
            expected: expected.to_vec(),
            is_refused: false,
            ..o
        };
        if same > 0 {
            self.ops.push(of(0, &o.expected[..same], &[]));
        }
        self.ops.push(of(same, &[], &o.expected[same..=same]));
    }

    /// C6, without regard to when. A value is written once, but for zero.
    pub(super) fn replaced_twice(&self) -> Vec<Violation> {
        let mut replaced = BTreeMap::new();
        let mut violations = Vec::new();
        let done = |op: &&Operation| op.kind == OpKind::CompareAndWrite && op.answered.is_some();
        let numbered = (1..).zip(&self.ops).filter(|(_, op)| done(op));
        for (number, op) in numbered {
            let number: u64 = number;
            for (sector, value) in (op.first_sector..).zip(&op.expected).filter(|(_, value)| **value != Value::ZERO) {
                if let Some(other) = replaced.insert((op.volume, sector, *value), number) {
                    let reason = format!("C6: operations {other} and {number} have both replaced {value:?}");
                    violations.push(Violation { volume: op.volume, block: sector / SECTORS_PER_BLOCK, reason });
                }
            }
        }
        violations
    }
}

#[cfg(test)]
mod tests {
    use super::super::ClientNumber;
    use super::*;

    const CLIENT: ClientNumber = ClientNumber(1);

    fn ask(history: &mut History, kind: OpKind) -> OpRef {
        history.invoke(CLIENT, kind, 0, 0, SECTORS_PER_BLOCK)
    }

    fn read(history: &mut History, bytes: &[u8]) {
        let op = ask(history, OpKind::Read);
        history.answer_read(op, bytes);
    }

    /// With a value that was written and answered.
    fn written() -> (History, Vec<u8>) {
        let mut history = History::default();
        assert!(!history.is_known(0, 0, SECTORS_PER_BLOCK));
        let op = ask(&mut history, OpKind::Write);
        history.answer(op);
        let bytes = history.payload(op);
        (history, bytes)
    }

    #[test]
    fn one_after_the_other_is_good_and_two_of_one_value_are_not() {
        let (mut history, first) = written();
        let one = ask(&mut history, OpKind::CompareAndWrite);
        assert_eq!(history.expected(one), first);
        let other = ask(&mut history, OpKind::CompareAndWrite);
        history.answer(one);
        let next = ask(&mut history, OpKind::CompareAndWrite);
        assert_eq!(history.expected(next), history.payload(one));
        history.answer(next);
        assert!(history.check().is_ok());
        history.answer(other);
        let found = history.check().expect_err("both replaced the first value");
        assert!(found.iter().any(|v| v.reason.contains("C6")), "{found:?}");
    }

    #[test]
    fn who_was_told_of_a_difference_has_written_nothing() {
        let (mut history, first) = written();
        let other = ask(&mut history, OpKind::Write);
        let op = ask(&mut history, OpKind::CompareAndWrite);
        history.answer(other);
        history.differ(op, 0);
        let bytes = history.payload(other);
        read(&mut history, &bytes);
        assert!(history.check().is_ok());
        let mut undone = history.clone();
        let bytes = history.payload(op);
        read(&mut history, &bytes);
        assert!(history.check().is_err(), "it was done later");
        read(&mut undone, &first);
        assert!(undone.check().is_err());
    }

    #[test]
    fn a_difference_where_there_is_none_is_found() {
        let (mut history, _) = written();
        let unheard = history.clone();
        let op = ask(&mut history, OpKind::CompareAndWrite);
        history.differ(op, 0);
        assert!(history.check().is_err());
        let mut history = unheard;
        ask(&mut history, OpKind::Write);
        let op = ask(&mut history, OpKind::CompareAndWrite);
        history.differ(op, 0);
        assert!(history.check().is_ok(), "it may be that of a write that nobody heard of");
    }

    #[test]
    fn one_that_nobody_heard_of_may_have_been_done_once() {
        let (mut history, first) = written();
        let unheard = ask(&mut history, OpKind::CompareAndWrite);
        let bytes = history.payload(unheard);
        let mut never = history.clone();
        read(&mut never, &first);
        assert!(never.check().is_ok());
        read(&mut history, &bytes);
        assert!(history.check().is_ok());
        read(&mut history, &first);
        assert!(history.check().is_err(), "it was undone");
    }
}
