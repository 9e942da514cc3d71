//! The contents of a block, which say which write of which run they belong to, and where.

use ashlar_history::Value;
use ashlar_types::rng::{Rng, mix};

pub const BLOCK: usize = 4096;
pub const SECTOR: usize = 512;
const HEADER: usize = 24;
const NOISE_BYTES: usize = 1 << 16;
static ZEROES: [u8; BLOCK] = [0; BLOCK];

#[derive(Debug)]
pub struct Stamps {
    run: u64,
    /// The rest of a block is a slice of this, so that every byte is checked at the cost of a comparison.
    noise: Vec<u8>,
}

impl Stamps {
    pub fn new(run: u32) -> Stamps {
        let mut rng = Rng::new(run.into());
        let noise = (0..(NOISE_BYTES + BLOCK) / 8).flat_map(|_| rng.next_u64().to_le_bytes()).collect();
        Stamps { run: mix(run.into()), noise }
    }

    fn body(&self, unit: usize, index: u64, value: Value) -> &[u8] {
        &self.noise[mix(mix(value.0) ^ index) as usize % NOISE_BYTES..][..unit - HEADER]
    }

    /// Appends the `unit` bytes that a write of `value` leaves at `index`.
    pub fn append(&self, data: &mut Vec<u8>, unit: usize, index: u64, value: Value) {
        for word in [self.run, index, value.0] {
            data.extend_from_slice(&word.to_le_bytes());
        }
        data.extend_from_slice(self.body(unit, index, value));
    }

    /// The error describes contents that no write can have left there.
    pub fn value_of(&self, data: &[u8], index: u64) -> Result<Value, String> {
        if data == &ZEROES[..data.len()] {
            return Ok(Value::ZERO);
        }
        let word = |at: usize| u64::from_le_bytes(data[at..at + 8].try_into().expect("8 bytes"));
        let (run, found, value) = (word(0), word(8), Value(word(16)));
        if run != self.run {
            Err(format!("data that this run has not written, beginning with {:02x?}", &data[..HEADER]))
        } else if found != index {
            Err(format!("write {value:?} of block {found}"))
        } else if value == Value::ZERO || &data[HEADER..] != self.body(data.len(), index, value) {
            Err(format!("a torn or damaged copy of write {value:?}"))
        } else {
            Ok(value)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn block(run: u32, index: u64, value: u64) -> Vec<u8> {
        let mut data = Vec::new();
        Stamps::new(run).append(&mut data, BLOCK, index, Value(value));
        data
    }

    #[test]
    fn torn_misplaced_foreign_and_damaged_blocks_are_found() {
        let stamps = Stamps::new(1);
        assert_eq!(stamps.value_of(&block(1, 5, 9), 5), Ok(Value(9)));
        assert_eq!(stamps.value_of(&ZEROES, 5), Ok(Value::ZERO));
        let torn = [&block(1, 5, 9)[..BLOCK - SECTOR], &block(1, 5, 8)[BLOCK - SECTOR..]].concat();
        let mut flipped = block(1, 5, 9);
        flipped[BLOCK - 1] ^= 1;
        for wrong in [torn, flipped, block(1, 6, 9), block(2, 5, 9)] {
            assert!(stamps.value_of(&wrong, 5).is_err());
        }
    }
}
