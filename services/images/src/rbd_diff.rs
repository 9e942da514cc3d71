//! Parses the streams of `rbd export-diff`, formats 1 and 2 (`doc/dev/rbd-diff.rst` in Ceph's sources), without I/O.
//! The caller reads as many bytes as [`DiffParser::wanted`] says, which is never more than a piece.

use crate::{Content, PIECE_BYTES, Piece};
use ashlar_types::{Crc, Name};
use bytes::{Buf, Bytes};

const BANNER_BYTES: usize = 12;
const NAME_BYTES_MAX: u32 = 4096;
/// Leaves room for rounding. The cluster has a lower limit.
const SIZE_MAX: u64 = 1 << 62;

/// The records that precede the data.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiffHeader {
    /// Without it, the diff starts from an empty image.
    pub from: Option<Name>,
    /// Without it, the diff ends at the image's current contents.
    pub to: Option<Name>,
    /// The bytes of the image at the end of the diff.
    pub size: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiffEvent {
    /// Comes first, and once.
    Header(DiffHeader),
    /// Lies within the image and is not empty. Where two overlap, the later one counts.
    Piece(Piece),
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DiffError {
    #[error("it is not in format 1 or 2")]
    Banner,
    #[error("it has a record of the unknown type {0:#04x}")]
    Unknown(u8),
    #[error("a record of type {:?} is repeated or follows the data", char::from(*.0))]
    Misplaced(u8),
    #[error("a record of type {:?} has an invalid length", char::from(*.0))]
    Length(u8),
    #[error("it states no valid size")]
    Size,
    #[error("it changes {len} bytes at byte {offset}, beyond its image of {size} bytes")]
    Outside { offset: u64, len: u64, size: u64 },
}

/// What the next bytes are. `stated` is the length that a record has in format 2.
#[derive(Clone, Copy, Debug, Default)]
enum Next {
    #[default]
    Banner,
    Tag,
    Length {
        tag: u8,
    },
    /// The part of a record whose length follows from its tag.
    Fields {
        tag: u8,
        stated: Option<u64>,
    },
    Name {
        tag: u8,
        len: u32,
    },
    Data {
        offset: u64,
        left: u64,
    },
    End,
}

#[derive(Debug, Default)]
pub struct DiffParser {
    next: Next,
    has_lengths: bool,
    header: DiffHeader,
    /// The tags of the header's records so far.
    seen: Vec<u8>,
    is_past_header: bool,
}

impl DiffParser {
    /// The number of bytes for the next [`DiffParser::feed`], or `None` after the final record.
    pub fn wanted(&self) -> Option<usize> {
        Some(match self.next {
            Next::Banner => BANNER_BYTES,
            Next::Tag | Next::Fields { tag: b'p', .. } => 1,
            Next::Fields { tag: b'f' | b't', .. } => 4,
            Next::Length { .. } | Next::Fields { tag: b's', .. } => 8,
            Next::Fields { .. } => 16,
            Next::Name { len, .. } => len as usize,
            Next::Data { left, .. } => left.min(PIECE_BYTES.into()) as usize,
            Next::End => return None,
        })
    }

    /// Takes exactly the wanted bytes. The parser is of no use after an error.
    pub fn feed(&mut self, mut bytes: Bytes) -> Result<Option<DiffEvent>, DiffError> {
        assert_eq!(Some(bytes.len()), self.wanted(), "the caller reads what is wanted");
        match std::mem::replace(&mut self.next, Next::Tag) {
            Next::Banner => match &bytes[..] {
                b"rbd diff v1\n" => {}
                b"rbd diff v2\n" => self.has_lengths = true,
                _ => return Err(DiffError::Banner),
            },
            Next::Tag => return self.on_tag(bytes.get_u8()),
            Next::Length { tag } => self.next = Next::Fields { tag, stated: Some(bytes.get_u64_le()) },
            Next::Fields { tag, stated } => return self.on_fields(tag, stated, bytes),
            Next::Name { tag: b'f', .. } => self.header.from = snapshot_name(&bytes),
            Next::Name { .. } => self.header.to = snapshot_name(&bytes),
            Next::Data { offset, left } => {
                let len = bytes.len() as u64;
                if len < left {
                    self.next = Next::Data { offset: offset + len, left: left - len };
                }
                return Ok(Some(DiffEvent::Piece(Piece { offset, content: Content::Data(bytes) })));
            }
            Next::End => unreachable!("nothing is wanted"),
        }
        Ok(None)
    }

    fn on_tag(&mut self, tag: u8) -> Result<Option<DiffEvent>, DiffError> {
        let is_of_header = match tag {
            b'f' | b't' | b's' => true,
            b'p' if self.has_lengths => true,
            b'w' | b'z' | b'e' => false,
            // Format 2 allows skipping it, but Ceph writes no others, and a damaged tag would then drop data silently.
            _ => return Err(DiffError::Unknown(tag)),
        };
        self.next = match tag {
            b'e' => Next::End,
            _ if self.has_lengths => Next::Length { tag },
            _ => Next::Fields { tag, stated: None },
        };
        if is_of_header {
            if self.is_past_header || self.seen.contains(&tag) {
                return Err(DiffError::Misplaced(tag));
            }
            self.seen.push(tag);
            return Ok(None);
        }
        if !self.seen.contains(&b's') || self.header.size > SIZE_MAX {
            return Err(DiffError::Size);
        }
        let was_past_header = std::mem::replace(&mut self.is_past_header, true);
        Ok((!was_past_header).then(|| DiffEvent::Header(self.header.clone())))
    }

    fn on_fields(&mut self, tag: u8, stated: Option<u64>, mut fields: Bytes) -> Result<Option<DiffEvent>, DiffError> {
        let require = |len: u64| if stated.is_none_or(|it| it == len) { Ok(()) } else { Err(DiffError::Length(tag)) };
        match tag {
            b'f' | b't' => {
                let len = fields.get_u32_le();
                require(4 + u64::from(len))?;
                if len > NAME_BYTES_MAX {
                    return Err(DiffError::Length(tag));
                }
                self.next = Next::Name { tag, len };
            }
            b's' => {
                require(8)?;
                self.header.size = fields.get_u64_le();
            }
            // Whether the snapshot is protected means nothing here. Older versions of Ceph state 8 bytes, and write one.
            b'p' => require(1).or(require(8))?,
            _ => {
                let (offset, len, size) = (fields.get_u64_le(), fields.get_u64_le(), self.header.size);
                if offset.checked_add(len).is_none_or(|end| end > size) {
                    return Err(DiffError::Outside { offset, len, size });
                }
                require(if tag == b'w' { 16 + len } else { 16 })?;
                match tag {
                    _ if len == 0 => {}
                    b'w' => self.next = Next::Data { offset, left: len },
                    _ => return Ok(Some(DiffEvent::Piece(Piece { offset, content: Content::Zero(len) }))),
                }
            }
        }
        Ok(None)
    }
}

/// Ceph allows nearly any name. One that is invalid here gets its checksum appended, so that `10:00` and `10_00` stay
/// different snapshots. A later diff finds its base by this name, so the rule must never change.
fn snapshot_name(bytes: &[u8]) -> Option<Name> {
    let valid = std::str::from_utf8(bytes).ok().and_then(|text| Name::new(text).ok());
    if valid.is_some() || bytes.is_empty() {
        return valid;
    }
    let is_kept = |at: usize, byte: u8| byte.is_ascii_alphanumeric() || (at > 0 && matches!(byte, b'.' | b'-'));
    let replace = |(at, byte): (usize, &u8)| if is_kept(at, *byte) { char::from(*byte) } else { '_' };
    let stem: String = bytes.iter().take(200).enumerate().map(replace).collect();
    Some(Name::new(&format!("{stem}-{:08x}", Crc::of(bytes).0)).expect("it has only valid characters"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_are_invalid_here_become_valid_and_stay_different() {
        let name = |bytes: &[u8]| snapshot_name(bytes).map(String::from);
        assert_eq!(name(b"snapshot-1.a_b").as_deref(), Some("snapshot-1.a_b"));
        assert_eq!(name(b"10:00").as_deref(), Some("10_00-41ddd9cf"));
        assert_eq!(name(b""), None);
        let odd: [&[u8]; 7] = [b"10 00", b"10:00", b"10_00", b".mirror", b"-\xff", &[b'a'; 256], &[b'a'; 257]];
        assert_eq!(odd.into_iter().filter_map(name).collect::<std::collections::BTreeSet<_>>().len(), odd.len());
    }
}
