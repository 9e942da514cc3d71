//! CRC32C with SSE 4.2, for the two sizes that every request has: a header and a block. The libraries are built for long
//! inputs, and spend most of their instructions on set-up and loops at these sizes: docs/architecture.md#libraries.

use std::arch::x86_64::{
    _mm_clmulepi64_si128, _mm_crc32_u8, _mm_crc32_u32, _mm_crc32_u64, _mm_cvtsi64_si128, _mm_cvtsi128_si64,
};

/// The instruction has a latency of three cycles, so three lanes are computed side by side. They cover all but 16 bytes of a block.
const LANE_BYTES: usize = 1360;
/// Bytes of each lane in one unrolled step.
const STEP_BYTES: usize = 80;
const _: () = assert!(LANE_BYTES.is_multiple_of(STEP_BYTES) && STEP_BYTES.is_multiple_of(8));
const REFLECTED_POLYNOMIAL: u32 = 0x82f6_3b78;

/// Extends `crc` by `bytes`, or returns `None` if the CPU lacks the instructions.
#[allow(unsafe_code)] // A function with target features can only be called after a check at run time.
pub(super) fn append(crc: u32, bytes: &[u8]) -> Option<u32> {
    if !(is_x86_feature_detected!("sse4.2") && is_x86_feature_detected!("pclmulqdq")) {
        return None;
    }
    // SAFETY: the CPU has both features that `update` enables, and the function is otherwise safe.
    Some(!unsafe { update(!crc, bytes) })
}

#[target_feature(enable = "sse4.2,pclmulqdq")]
fn update(state: u32, mut bytes: &[u8]) -> u32 {
    let mut state = u64::from(state);
    while let Some((lanes, rest)) = bytes.split_first_chunk() {
        state = three_lanes(state, lanes);
        bytes = rest;
    }
    let (words, mut rest) = bytes.as_chunks();
    for word in words {
        state = _mm_crc32_u64(state, u64::from_le_bytes(*word));
    }
    let mut state = state as u32;
    if let Some((half, tail)) = rest.split_first_chunk() {
        state = _mm_crc32_u32(state, u32::from_le_bytes(*half));
        rest = tail;
    }
    for byte in rest {
        state = _mm_crc32_u8(state, *byte);
    }
    state
}

#[target_feature(enable = "sse4.2,pclmulqdq")]
fn three_lanes(state: u64, bytes: &[u8; 3 * LANE_BYTES]) -> u64 {
    const STEPS: usize = LANE_BYTES / STEP_BYTES;
    let (steps, _) = bytes.as_chunks::<STEP_BYTES>();
    let (mut first, mut second, mut third) = (state, 0, 0);
    for step in 0..STEPS {
        first = one_step(first, &steps[step]);
        second = one_step(second, &steps[STEPS + step]);
        third = one_step(third, &steps[2 * STEPS + step]);
    }
    shift(first, const { shift_factor(2 * LANE_BYTES) }) ^ shift(second, const { shift_factor(LANE_BYTES) }) ^ third
}

#[inline]
#[target_feature(enable = "sse4.2")]
fn one_step(mut state: u64, bytes: &[u8; STEP_BYTES]) -> u64 {
    for word in bytes.as_chunks().0 {
        state = _mm_crc32_u64(state, u64::from_le_bytes(*word));
    }
    state
}

/// The state after as many zero bytes as the [`shift_factor`] stands for.
#[inline]
#[target_feature(enable = "sse4.2,pclmulqdq")]
fn shift(state: u64, factor: u32) -> u64 {
    let product = _mm_clmulepi64_si128::<0>(_mm_cvtsi64_si128(state.cast_signed()), _mm_cvtsi64_si128(factor.into()));
    _mm_crc32_u64(0, _mm_cvtsi128_si64(product).cast_unsigned())
}

/// x^(8 × `bytes` - 33) modulo the polynomial. The reflected multiplication adds one to the exponent, and the reduction 32.
const fn shift_factor(bytes: usize) -> u32 {
    let mut factor = 1 << 31;
    let mut exponent = 8 * bytes - 33;
    while exponent > 0 {
        factor = (factor >> 1) ^ ((factor & 1) * REFLECTED_POLYNOMIAL);
        exponent -= 1;
    }
    factor
}
