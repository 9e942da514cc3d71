//! Finds the blocks of zeroes in what was read, which `NBD_REPLY_TYPE_OFFSET_HOLE` tells without sending them.

use super::spec::BLOCK_SIZE_PREFERRED;
use bytes::Bytes;

const BLOCK: usize = BLOCK_SIZE_PREFERRED as usize;
static ZEROES: [u8; BLOCK] = [0; BLOCK];

/// A part of a read that is one chunk of its reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Run {
    pub len: u32,
    pub is_hole: bool,
}

/// The runs of the data at `offset`, in order; neighbours differ. Only whole blocks of the export make holes. A block with
/// data usually costs a look at its first bytes.
pub fn find_runs(mut offset: u64, pieces: &[Bytes], runs: &mut Vec<Run>) {
    runs.clear();
    for piece in pieces {
        let mut rest = &piece[..];
        while !rest.is_empty() {
            let (block, behind) = rest.split_at(rest.len().min(BLOCK - (offset % BLOCK as u64) as usize));
            let (len, is_hole) = (block.len() as u32, block == ZEROES);
            match runs.last_mut() {
                Some(last) if last.is_hole == is_hole => last.len += len,
                _ => runs.push(Run { len, is_hole }),
            }
            offset += u64::from(len);
            rest = behind;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_blocks_of_zeroes_are_holes_across_pieces() {
        let mut first = vec![0; 96 + 3 * BLOCK];
        first[96 + 2 * BLOCK - 1] = 1;
        let mut runs = vec![Run { len: 1, is_hole: true }];
        find_runs(4000, &[first.into(), Bytes::new(), vec![0; BLOCK + 7].into()], &mut runs);
        let found: Vec<(u32, bool)> = runs.iter().map(|run| (run.len, run.is_hole)).collect();
        assert_eq!(found, [(96, false), (4096, true), (4096, false), (8192, true), (7, false)]);
    }
}
