//! Feeds an RBD diff from a stream to its parser.

use super::{Reader, SourceError, read_piece};
use crate::{Content, DiffEvent, DiffHeader, DiffParser, Piece, split_zeroes};
use std::io::BufReader;
use std::path::Path;

pub struct Diff {
    pub header: DiffHeader,
    from: BufReader<Reader>,
    parser: DiffParser,
}

impl Diff {
    /// Reads only the header.
    pub fn open(path: &Path, from: Reader) -> Result<Diff, SourceError> {
        let mut diff =
            Diff { header: DiffHeader::default(), from: BufReader::new(from), parser: DiffParser::default() };
        let Some(DiffEvent::Header(header)) = diff.next(path)? else { unreachable!("the header comes first") };
        Ok(Diff { header, ..diff })
    }

    pub fn read_all(mut self, path: &Path, take: &mut dyn FnMut(Piece) -> bool) -> Result<(), SourceError> {
        while let Some(DiffEvent::Piece(piece)) = self.next(path)? {
            let is_wanted = match &piece.content {
                Content::Data(data) => split_zeroes(piece.offset, data).into_iter().all(&mut *take),
                Content::Zero(_) => take(piece),
            };
            if !is_wanted {
                return Ok(());
            }
        }
        // This also reaches the checksum of compressed data.
        if read_piece(path, &mut self.from, 1)?.is_empty() {
            return Ok(());
        }
        let detail = "other data follows the end of the diff; import one diff at a time".to_owned();
        Err(SourceError::Damaged { path: path.to_owned(), detail })
    }

    /// Returns `None` after the final record.
    fn next(&mut self, path: &Path) -> Result<Option<DiffEvent>, SourceError> {
        while let Some(wanted) = self.parser.wanted() {
            let bytes = read_piece(path, &mut self.from, wanted as u64)?;
            if bytes.len() < wanted {
                let detail = "the diff ends before its final record".to_owned();
                return Err(SourceError::Truncated { path: path.to_owned(), detail });
            }
            match self.parser.feed(bytes) {
                Ok(None) => {}
                Ok(event) => return Ok(event),
                Err(error) => return Err(SourceError::Damaged { path: path.to_owned(), detail: error.to_string() }),
            }
        }
        Ok(None)
    }
}
