//! The parameters with which Argon2id turns a passphrase into a key.

use crate::{KEY_BYTES, Key, random};
use argon2::{Algorithm, Argon2, Params, Version};
use std::ops::RangeInclusive;

pub(crate) const DERIVATION_BYTES: usize = 12 + SALT_BYTES;
const SALT_BYTES: usize = 16;

// The parameters are used before anything is authenticated, so a file must not be able to exhaust the host.
const MEMORY_KIB: RangeInclusive<u32> = 128..=1 << 20;
const PASSES: RangeInclusive<u32> = 1..=16;
const LANES: RangeInclusive<u32> = 1..=16;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Derivation {
    memory_kib: u32,
    passes: u32,
    lanes: u32,
    salt: [u8; SALT_BYTES],
}

impl Derivation {
    /// A new salt, and the second recommended setting of RFC 9106. The first needs 2 GiB, which a daemon cannot spare.
    pub fn fresh() -> Derivation {
        Derivation { memory_kib: 64 << 10, passes: 3, lanes: 4, salt: random() }
    }

    pub fn encode(&self) -> Vec<u8> {
        [[self.memory_kib, self.passes, self.lanes].map(u32::to_le_bytes).as_flattened(), &self.salt].concat()
    }

    /// Returns `None` if a parameter is out of bounds.
    pub fn decode(bytes: &[u8; DERIVATION_BYTES]) -> Option<Derivation> {
        let (numbers, salt) = bytes.split_last_chunk()?;
        let [memory_kib, passes, lanes] = [0, 1, 2].map(|at| u32::from_le_bytes(numbers.as_chunks().0[at]));
        let is_bounded = MEMORY_KIB.contains(&memory_kib) && PASSES.contains(&passes) && LANES.contains(&lanes);
        is_bounded.then_some(Derivation { memory_kib, passes, lanes, salt: *salt })
    }

    pub fn derive(&self, passphrase: &str) -> Key {
        let params = Params::new(self.memory_kib, self.passes, self.lanes, None).expect("Argon2's bounds are wider");
        let mut key = [0; KEY_BYTES];
        Argon2::new(Algorithm::Argon2id, Version::V0x13, params)
            .hash_password_into(passphrase.as_bytes(), &self.salt, &mut key)
            .expect("all lengths are valid, and the memory is bounded");
        Key::new(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_that_could_exhaust_the_host_or_that_argon2_rejects_are_refused() {
        let decoded = |derivation: Derivation| Derivation::decode(&derivation.encode().try_into().unwrap());
        let fresh = Derivation::fresh();
        assert_eq!(decoded(fresh), Some(fresh));
        for (memory_kib, passes, lanes) in
            [(127, 1, 16), ((1 << 20) + 1, 1, 1), (128, 0, 1), (128, 17, 1), (128, 1, 0), (1024, 1, 17)]
        {
            assert_eq!(decoded(Derivation { memory_kib, passes, lanes, ..fresh }), None);
        }
        let tightest = decoded(Derivation { memory_kib: 128, passes: 1, lanes: 16, ..fresh }).unwrap();
        assert_ne!(tightest.derive("a").expose(), tightest.derive("b").expose());
    }
}
