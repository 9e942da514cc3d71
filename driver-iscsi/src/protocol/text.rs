//! Text: `key=value` pairs, each ended by a NUL (6.1). The values of keys that mean something stand in `parameters` and `login`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

/// All pairs of one negotiation sequence, over however many PDUs; 8192 is what everybody must take (6.2).
pub const TEXT_BYTES_MAX: usize = 16 << 10;
/// "standard-label"
const KEY_BYTES_MAX: usize = 63;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    #[error("more than 16 KiB of keys")]
    TooLong,
    #[error("the last key=value pair is not terminated")]
    Endless,
    #[error("a pair has no \"=\"")]
    NoValue,
    #[error("a key is not a standard-label")]
    Key,
    #[error("a value is not UTF-8")]
    Value,
    #[error("a key is repeated")]
    Repeated,
}

/// The text of a sequence so far.
#[derive(Debug, Default)]
pub struct Text(Vec<u8>);

impl Text {
    pub fn push(&mut self, piece: &[u8]) -> Result<(), TextError> {
        if self.0.len() + piece.len() > TEXT_BYTES_MAX {
            return Err(TextError::TooLong);
        }
        self.0.extend_from_slice(piece);
        Ok(())
    }

    pub fn pairs(&self) -> Result<Vec<(&str, &str)>, TextError> {
        if self.0.last().is_some_and(|last| *last != 0) {
            return Err(TextError::Endless);
        }
        // "followed by at least one null (0x00) delimiter"
        let pairs = self.0.split(|byte| *byte == 0).filter(|pair| !pair.is_empty());
        let pairs: Vec<(&str, &str)> = pairs.map(pair).collect::<Result<_, _>>()?;
        let mut keys: Vec<&str> = pairs.iter().map(|(key, _)| *key).collect();
        keys.sort_unstable();
        match keys.windows(2).any(|two| two[0] == two[1]) {
            true => Err(TextError::Repeated),
            false => Ok(pairs),
        }
    }
}

fn pair(bytes: &[u8]) -> Result<(&str, &str), TextError> {
    let text = std::str::from_utf8(bytes).map_err(|_| TextError::Value)?;
    let (key, value) = text.split_once('=').ok_or(TextError::NoValue)?;
    let is_label = |byte: u8| byte.is_ascii_alphanumeric() || b".-+@_#".contains(&byte);
    let starts_well = key.starts_with(|first: char| first.is_ascii_alphabetic());
    if !starts_well || key.len() > KEY_BYTES_MAX || !key.bytes().all(is_label) {
        return Err(TextError::Key);
    }
    Ok((key, value))
}

/// Appends a pair.
pub fn put(text: &mut Vec<u8>, key: &str, value: &str) {
    text.extend_from_slice(key.as_bytes());
    text.push(b'=');
    text.extend_from_slice(value.as_bytes());
    text.push(0);
}

/// "numerical-value": decimal without leading zeroes, or hexadecimal behind `0x`.
pub fn number(value: &str) -> Option<u64> {
    if let Some(digits) = value.strip_prefix("0x").or(value.strip_prefix("0X")) {
        let is_plain = digits.bytes().all(|digit| digit.is_ascii_hexdigit());
        return is_plain.then(|| u64::from_str_radix(digits, 16).ok()).flatten();
    }
    let is_plain = value == "0" || !value.starts_with('0') && value.bytes().all(|digit| digit.is_ascii_digit());
    is_plain.then(|| value.parse().ok()).flatten()
}

/// "binary-value": hexadecimal behind `0x`, or base64 behind `0b`. Of an odd number of digits the first is a byte of its own.
pub fn binary(value: &str) -> Option<Vec<u8>> {
    if let Some(digits) = value.strip_prefix("0x").or(value.strip_prefix("0X")) {
        let digits: Option<Vec<u8>> = digits.chars().map(|digit| digit.to_digit(16).map(|digit| digit as u8)).collect();
        return Some(
            digits?.rchunks(2).rev().map(|digits| digits.iter().fold(0, |byte, digit| byte << 4 | digit)).collect(),
        );
    }
    let digits = value.strip_prefix("0b").or(value.strip_prefix("0B"))?;
    STANDARD.decode(digits).ok()
}

/// The same the other way; hexadecimal, which every initiator reads.
pub fn hex(bytes: &[u8]) -> String {
    format!("0x{}", data_encoding::HEXLOWER.encode(bytes))
}
