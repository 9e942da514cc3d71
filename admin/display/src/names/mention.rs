//! Finds generated names, such as `volume-UUID`, in text.

use super::Kind;

/// A generated name at a position in a text.
#[derive(Clone, Copy, Debug)]
pub(super) struct Mention<'a> {
    pub start: usize,
    pub word: &'a str,
    pub kind: Kind,
    pub id: &'a str,
}

/// Splits a generated name into its kind and id.
pub fn parse(word: &str) -> Option<(Kind, &str)> {
    // Identity ids have no hyphens.
    [36, 32].into_iter().find_map(|length| {
        let (prefix, id) = word.split_at_checked(word.len().checked_sub(length)?)?;
        let prefix = prefix.strip_suffix('-')?;
        let kind = Kind::ALL.into_iter().find(|kind| kind.word() == prefix)?;
        is_id(id).then_some((kind, id))
    })
}

pub(crate) fn is_id(text: &str) -> bool {
    matches!(text.len(), 32 | 36) && text.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-')
}

pub(super) fn is_name_character(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-')
}

/// Leaves out commands, paths, URIs and target names, which must stay as they are to work.
pub(super) fn mentions(text: &str) -> Vec<Mention<'_>> {
    let (mut found, mut start) = (Vec::new(), 0);
    let (mut in_backticks, mut in_command) = (false, false);
    for piece in text.split_inclusive(|c| !is_name_character(c)) {
        let end = start + piece.len();
        if piece.len() > 32 && !in_backticks && !in_command {
            let word = piece.trim_end_matches(|c| c == '.' || !is_name_character(c));
            let is_embedded = text[..start].ends_with(['/', ':', '=']) || piece.ends_with('/');
            found.extend(parse(word).filter(|_| !is_embedded).map(|(kind, id)| Mention { start, word, kind, id }));
        }
        match piece.as_bytes().last() {
            Some(b'\n') => (in_backticks, in_command) = (false, false),
            Some(b'`') => (in_backticks, in_command) = (!in_backticks, false),
            _ => in_command |= piece == "ashlar " && text[end..].starts_with(|c: char| c.is_ascii_lowercase()),
        }
        start = end;
    }
    found
}
