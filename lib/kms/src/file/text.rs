//! The text of the key file: comments, and one line `NAME HEX` for each key.

use crate::name;
use ashlar_types::capability::Secret;
use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use std::collections::BTreeMap;

const HEADER: &str = "\
# The master keys of an Ashlar cluster. Without them, its encrypted volumes cannot be read.
# Back up this file after each rotation, apart from the cluster and its metadata backups. Keep it secret, with mode 600.
# Each line is a key's name and 64 hexadecimal digits. Ashlar drops other comments when it rewrites the file.
";

pub(super) fn format(keys: &BTreeMap<String, Secret>) -> String {
    keys.iter().fold(HEADER.to_owned(), |text, (name, key)| text + name + " " + &HEXLOWER.encode(&key.0) + "\n")
}

/// Fails with the number of the first bad line and its fault. The line itself may hold a key, and is never quoted.
pub(super) fn parse(bytes: &[u8]) -> Result<BTreeMap<String, Secret>, (usize, &'static str)> {
    let mut keys = BTreeMap::new();
    // A comment may be in any encoding. A lone CR ends a line, or a comment could hide the keys after it.
    let text = String::from_utf8_lossy(bytes).replace("\r\n", "\n");
    for (line, number) in text.split(['\n', '\r']).zip(1..) {
        if let Some((name, key)) = parse_line(line).map_err(|cause| (number, cause))?
            && keys.insert(name.to_owned(), key).is_some_and(|earlier| earlier != key)
        {
            return Err((number, "repeats an earlier name with a different key"));
        }
    }
    Ok(keys)
}

fn parse_line(line: &str) -> Result<Option<(&str, Secret)>, &'static str> {
    if line.contains('\0') {
        return Err("is not UTF-8 text");
    }
    // Files that were concatenated have byte-order marks in the middle.
    let words = line.trim_start_matches('\u{feff}').split_whitespace();
    match words.take_while(|word| !word.starts_with('#')).collect::<Vec<_>>()[..] {
        [] => Ok(None),
        [name, digits] if name::check(name).is_ok() => {
            Ok(Some((name, parse_key(digits).ok_or("has a key that is not 64 hexadecimal digits")?)))
        }
        _ => Err("is not a name followed by a key"),
    }
}

fn parse_key(digits: &str) -> Option<Secret> {
    HEXLOWER_PERMISSIVE.decode(digits.as_bytes()).ok()?.try_into().ok().map(Secret)
}
