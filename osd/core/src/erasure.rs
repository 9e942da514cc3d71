//! Reed-Solomon over GF(2^8), for shards of one block. The only file that knows the library.
//! Parity is part of the disk format: the known answers below must never change.

use ashlar_types::erasure::Code;
use ashlar_types::{BLOCK_BYTES, aligned_payload};
use bytes::Bytes;
use reed_solomon_erasure::{Field, ReedSolomon, galois_8};

const BLOCK: usize = BLOCK_BYTES as usize;

/// The shard of a block that is not in its stripe: never written, zeroed, or past the end of the chunk.
pub static ZERO_SHARD: [u8; BLOCK] = [0; BLOCK];

/// The library's field, with a check before its vector kernel, which on x86-64 is compiled for Haswell.
#[derive(Debug)]
struct Portable;

impl Field for Portable {
    const ORDER: usize = galois_8::Field::ORDER;
    type Elem = u8;

    fn add(a: u8, b: u8) -> u8 {
        galois_8::add(a, b)
    }

    fn mul(a: u8, b: u8) -> u8 {
        galois_8::mul(a, b)
    }

    fn div(a: u8, b: u8) -> u8 {
        galois_8::div(a, b)
    }

    fn exp(a: u8, n: usize) -> u8 {
        galois_8::exp(a, n)
    }

    fn zero() -> u8 {
        0
    }

    fn one() -> u8 {
        1
    }

    fn nth_internal(n: usize) -> u8 {
        galois_8::Field::nth_internal(n)
    }

    fn mul_slice(factor: u8, input: &[u8], out: &mut [u8]) {
        if has_vector_kernel() {
            return galois_8::mul_slice(factor, input, out);
        }
        out.fill(0);
        mul_add_bytes(factor, input, out);
    }

    fn mul_slice_add(factor: u8, input: &[u8], out: &mut [u8]) {
        if has_vector_kernel() {
            return galois_8::mul_slice_xor(factor, input, out);
        }
        mul_add_bytes(factor, input, out);
    }
}

fn has_vector_kernel() -> bool {
    #[cfg(target_arch = "x86_64")]
    return is_x86_feature_detected!("avx2") && is_x86_feature_detected!("bmi1") && is_x86_feature_detected!("bmi2");
    #[cfg(not(target_arch = "x86_64"))]
    true
}

fn mul_add_bytes(factor: u8, input: &[u8], out: &mut [u8]) {
    let products = &galois_8::MUL_TABLE[usize::from(factor)];
    out.iter_mut().zip(input).for_each(|(sum, byte)| *sum ^= products[usize::from(*byte)]);
}

#[derive(Debug)]
pub struct Codec {
    code: Code,
    matrix: ReedSolomon<Portable>,
}

impl Codec {
    pub fn new(code: Code) -> Codec {
        let matrix = ReedSolomon::new(code.data().into(), code.parity().into()).expect("a code has 3 to 20 shards");
        Codec { code, matrix }
    }

    /// Overwrites `m` blocks of `parity` with that of `k` blocks of `data`.
    ///
    /// # Panics
    /// On other numbers or unequal lengths.
    pub fn encode(&self, data: &[&[u8]], parity: &mut [&mut [u8]]) {
        self.matrix.encode_sep(data, parity).expect("k and m blocks");
    }

    /// All `k + m` shards of a stripe, by position, from the first `k` that are given. `None`: there are fewer.
    pub fn complete<'a>(&self, shards: impl Iterator<Item = Option<&'a [u8]>>) -> Option<Vec<Bytes>> {
        let count = usize::from(self.code.shards());
        let mut stripe = aligned_payload(count * BLOCK);
        stripe.resize(count * BLOCK, 0);
        let mut lacking = usize::from(self.code.data());
        let mut places: Vec<(&mut [u8], bool)> = Vec::with_capacity(count);
        for (place, shard) in stripe.as_chunks_mut::<BLOCK>().0.iter_mut().zip(shards) {
            let taken = shard.filter(|_| lacking > 0);
            if let Some(shard) = taken {
                place.copy_from_slice(shard);
                lacking -= 1;
            }
            places.push((place, taken.is_some()));
        }
        self.matrix.reconstruct(&mut places).ok()?;
        let stripe = stripe.freeze();
        Some((0..count).map(|position| stripe.slice(position * BLOCK..(position + 1) * BLOCK)).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stripe(codec: &Codec, data: Vec<Vec<u8>>) -> Vec<Vec<u8>> {
        let mut parity = vec![vec![0xee; BLOCK]; codec.code.parity().into()];
        let inputs: Vec<&[u8]> = data.iter().map(Vec::as_slice).collect();
        codec.encode(&inputs, &mut parity.iter_mut().map(Vec::as_mut_slice).collect::<Vec<_>>());
        [data, parity].concat()
    }

    /// A Vandermonde matrix made systematic, over the polynomial 0x11d: what each data shard adds to each shard of parity.
    #[test]
    fn parity_is_what_disks_in_the_field_hold() {
        // By Lagrange's formula, without the library.
        let widest: &[&[u8]] = &[
            &[33, 181, 246, 133, 223, 2, 183, 135, 62, 221, 74, 164, 141, 218, 97, 48],
            &[181, 33, 133, 246, 2, 223, 135, 183, 221, 62, 164, 74, 218, 141, 48, 97],
            &[246, 133, 33, 181, 183, 135, 223, 2, 74, 164, 62, 221, 97, 48, 141, 218],
            &[133, 246, 181, 33, 135, 183, 2, 223, 164, 74, 221, 62, 48, 97, 218, 141],
        ];
        let known: [(&str, &[&[u8]]); 3] =
            [("2+1", &[&[3, 2]]), ("4+2", &[&[27, 28, 18, 20], &[28, 27, 20, 18]]), ("16+4", widest)];
        for (code, rows) in known {
            let codec = Codec::new(code.parse().expect("a code"));
            let k = usize::from(codec.code.data());
            let unit = |position| (0..BLOCK).map(|byte| u8::from(byte % k == position)).collect();
            let shards = stripe(&codec, (0..k).map(unit).collect());
            for (parity, row) in shards[k..].iter().zip(rows) {
                assert_eq!(*parity, row.repeat(BLOCK / k), "{code}");
            }
        }
        let doubled = stripe(&Codec::new("2+1".parse().expect("a code")), vec![vec![0; BLOCK], vec![0x80; BLOCK]]);
        assert_eq!(doubled[2], [0x1d; BLOCK]);
    }

    #[test]
    fn both_kernels_give_the_same_bytes() {
        let input: Vec<u8> = (0..=255).collect();
        for factor in 0..=255 {
            let (mut chosen, mut portable) = ([0x5a; 256], [0x5a; 256]);
            Portable::mul_slice_add(factor, &input, &mut chosen);
            mul_add_bytes(factor, &input, &mut portable);
            assert_eq!(chosen, portable);
        }
    }

    #[test]
    fn any_k_shards_give_all_and_fewer_give_nothing() {
        for code in ["2+1", "2+4", "3+2", "4+2"] {
            let codec = Codec::new(code.parse().expect("a code"));
            let block = |position: u8| (0..BLOCK).map(|byte| (byte * 31 / 7) as u8 ^ (position * 59)).collect();
            let whole = stripe(&codec, (0..codec.code.data()).map(block).collect());
            for kept in 0..1u32 << whole.len() {
                let given = whole.iter().enumerate().map(|(at, shard)| (kept >> at & 1 == 1).then_some(&shard[..]));
                let completed = codec.complete(given).map(|all| all.iter().map(|s| s.to_vec()).collect::<Vec<_>>());
                let is_enough = kept.count_ones() >= codec.code.data().into();
                assert!(completed == is_enough.then(|| whole.clone()), "{code}, {kept:b}");
            }
        }
    }
}
