//! Narrows a substring search down to the texts that may match, 64 texts at a time.

const BUCKET_BITS: u32 = 10;

/// For each block of 64 texts and each hash of three bytes, one bit for each text that contains such bytes.
pub struct Trigrams(Vec<[u64; 1 << BUCKET_BITS]>);

impl Trigrams {
    pub fn new<'a>(texts: impl ExactSizeIterator<Item = &'a str>) -> Trigrams {
        let mut blocks = vec![[0; 1 << BUCKET_BITS]; texts.len().div_ceil(64)];
        for (position, text) in texts.enumerate() {
            buckets(text).for_each(|bucket| blocks[position / 64][bucket] |= 1 << (position % 64));
        }
        Trigrams(blocks)
    }

    /// Returns, in order, a superset of the positions of the texts that contain `part`; `None` if it is too short.
    pub fn candidates(&self, part: &str) -> Option<Vec<usize>> {
        let wanted: Vec<usize> = buckets(part).collect();
        let mut positions = Vec::new();
        for (number, block) in self.0.iter().enumerate() {
            let mut bits = wanted.iter().map(|bucket| block[*bucket]).reduce(|all, next| all & next)?;
            while bits != 0 {
                positions.push(number * 64 + bits.trailing_zeros() as usize);
                bits &= bits - 1;
            }
        }
        Some(positions)
    }
}

fn buckets(text: &str) -> impl Iterator<Item = usize> {
    // Fibonacci hashing.
    let hash = |bytes: &[u8]| u32::from_le_bytes([bytes[0], bytes[1], bytes[2], 0]).wrapping_mul(0x9e37_79b9);
    text.as_bytes().windows(3).map(move |bytes| (hash(bytes) >> (32 - BUCKET_BITS)) as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_among_10_000_texts_misses_none_and_looks_at_few_others() {
        let texts: Vec<String> = (0..10_000).map(|number| format!("заказ-{number:05}")).collect();
        let trigrams = Trigrams::new(texts.iter().map(String::as_str));
        for part in ["каз", "-004", "09999", "123", "nothing"] {
            let matches = |position: &usize| texts[*position].contains(part);
            let (found, others): (Vec<_>, Vec<_>) =
                trigrams.candidates(part).expect("long enough").into_iter().partition(matches);
            assert_eq!(found, (0..texts.len()).filter(matches).collect::<Vec<_>>());
            assert!(others.len() < 200, "{part}: {}", others.len());
        }
        assert_eq!(trigrams.candidates("12"), None);
    }
}
