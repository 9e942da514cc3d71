//! CHAP secrets come in files: a command line is seen by others, and a configuration shown to them.

use crate::error::GatewayError;
use ashlar_system::secret;
use std::path::Path;

/// What RFC 7143, 9.2.1 asks of secrets where no IPsec is: 96 bits.
const CHARACTERS: std::ops::RangeInclusive<usize> = 12..=100;

/// Returns the first line of a file, without a byte-order mark or surrounding spaces.
pub fn read(path: &Path) -> Result<String, GatewayError> {
    let text = secret::read_text(path);
    let text = text.map_err(|source| GatewayError::UnreadableSecret { path: path.to_owned(), source })?;
    let secret = text.lines().next().unwrap_or_default().trim().to_owned();
    let is_sound = CHARACTERS.contains(&secret.len()) && secret.bytes().all(|byte| byte.is_ascii_graphic());
    match is_sound {
        true => Ok(secret),
        false => {
            let reason = "its first line is to be the secret: 12 to 100 printable characters without spaces".to_owned();
            Err(GatewayError::InvalidSecret { path: path.to_owned(), reason })
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_the_first_line_is_the_secret() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, "\u{feff}twelve-chars \r\na note\r\n").expect("written");
        assert_eq!(super::read(file.path()).expect("a secret"), "twelve-chars");
    }
}
