//! Reads secrets from files as people save them. No error shows any part of a file.
//!
//! Keys are derived from the results, so a change of what is trimmed would lock users out of their backups.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

const FILE_BYTES_MAX: usize = 1 << 20;
const BYTE_ORDER_MARK: char = '\u{feff}';

/// Reads a file or a pipe that holds one secret, and drops what [`parse`] drops.
pub fn read(path: &Path) -> io::Result<String> {
    parse(&read_bytes(path)?).map(str::to_owned).map_err(unusable)
}

/// Like [`read`], for a file that may have several lines.
pub fn read_text(path: &Path) -> io::Result<String> {
    text(&read_bytes(path)?).map(str::to_owned).map_err(unusable)
}

/// Like [`read`], for a password that another service has stored, perhaps with the spaces around it. Returns the
/// spellings to try in turn. The one without spaces comes first, because most are stray, and failed logins may be counted.
pub fn read_spellings(path: &Path) -> io::Result<Vec<String>> {
    let bytes = read_bytes(path)?;
    let (trimmed, whole) = (parse(&bytes).map_err(unusable)?, String::from_utf8_lossy(&bytes));
    let line = whole.trim_start_matches(BYTE_ORDER_MARK).trim_matches(['\r', '\n']);
    let mut spellings = vec![trimmed.to_owned(), line.to_owned()];
    spellings.dedup();
    Ok(spellings)
}

/// Takes one line, without the byte order mark, blank lines and surrounding spaces that editors add unseen. The error
/// is a sentence without its subject, such as "is empty".
pub fn parse(bytes: &[u8]) -> Result<&str, &'static str> {
    match text(bytes)? {
        // Using only the first line could make a comment the secret.
        text if text.contains(['\n', '\r']) => Err("has several lines; keep only the secret"),
        text if text.contains(|c: char| c.is_control() && c != '\t') => Err("contains a control character"),
        text => Ok(text),
    }
}

fn text(bytes: &[u8]) -> Result<&str, &'static str> {
    if bytes.len() > FILE_BYTES_MAX {
        return Err("is longer than 1 MiB");
    }
    // UTF-16 without a byte order mark can be valid UTF-8, but has zeros.
    let text = str::from_utf8(bytes).ok().filter(|text| !text.contains('\0'));
    let text = text.ok_or("is not UTF-8 text; save it as UTF-8 rather than UTF-16, or encode binary data as text")?;
    Some(text.trim_start_matches(BYTE_ORDER_MARK).trim()).filter(|text| !text.is_empty()).ok_or("is empty")
}

fn read_bytes(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn unusable(fault: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("it {fault}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tempfile::NamedTempFile;

    fn file(contents: impl AsRef<[u8]>) -> NamedTempFile {
        let file = NamedTempFile::new().unwrap();
        std::fs::write(file.path(), contents).unwrap();
        file
    }

    #[test]
    fn what_editors_add_is_not_part_of_a_secret() {
        for text in ["pä ss", "pä ss \n", "\u{feff}pä ss\r\n\r\n", "\n  pä ss\t\n\n", "pä ss\u{a0}\r"] {
            assert_eq!(read(file(text).path()).unwrap(), "pä ss", "{text:?}");
        }
        assert_eq!(read_text(file("\u{feff}a\r\nb \r\n").path()).unwrap(), "a\r\nb");
    }

    #[test]
    fn a_password_is_also_tried_with_the_spaces_around_it() {
        let spellings = |text: &str| read_spellings(file(text).path()).unwrap();
        assert_eq!(spellings("\u{feff} pass word \r\n"), ["pass word", " pass word "]);
        assert_eq!(spellings("\u{feff}pass word\r\n\r\n"), ["pass word"]);
    }

    #[test]
    fn an_unusable_file_is_refused_with_the_cause_and_never_shown() {
        for (bytes, cause) in [
            (&b""[..], "is empty"),
            (b"\xef\xbb\xbf \r\n", "is empty"),
            (b"# comment\nhidden\n", "several lines"),
            (b"hidden\xe4", "not UTF-8"),
            (b"\xff\xfeh\0i\0d\0d\0e\0n\0", "UTF-16"),
            (b"h\0i\0d\0d\0e\0n\0\n\0", "UTF-16"),
            (b"hidden\x1a", "control character"),
            (&b"hidden".repeat(FILE_BYTES_MAX), "longer than 1 MiB"),
        ] {
            let error = format!("{:?}", read(file(bytes).path()).unwrap_err());
            assert!(error.contains(cause) && !error.contains("hidden"), "{error}");
        }
    }
}
