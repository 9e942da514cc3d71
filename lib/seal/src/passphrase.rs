//! Reads passphrases, and keeps the keys that were derived from them. No error and no `Debug` output shows one.

use crate::Key;
use crate::derivation::Derivation;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::{env, fmt};

const CHARACTERS_MIN: usize = 12;
const BYTES_MAX: usize = 1024;
/// More than the files that a schedule can keep, each of which may have its own salt.
const KEYS_MAX: usize = 16 << 10;

const TOO_LONG: &str = "is longer than 1024 bytes";
const NOT_TEXT: &str = "is not UTF-8 text; save it as UTF-8, or encode a binary key with base64";

#[derive(Debug, thiserror::Error)]
pub enum PassphraseError {
    #[error("cannot read the passphrase file {}: {source}", path.display())]
    File { path: PathBuf, source: io::Error },
    #[error("{origin} {rule}")]
    Invalid { origin: String, rule: &'static str },
    #[error("the passphrase is too short to encrypt with; use at least {CHARACTERS_MIN} characters")]
    TooShort,
}

pub struct Passphrase {
    text: String,
    /// All envelopes that this value seals share a salt, so that opening them takes one derivation.
    own: Derivation,
    keys: Mutex<BTreeMap<Derivation, Key>>,
}

impl Passphrase {
    /// Takes one line of text. It ignores a byte-order mark and surrounding white space, which editors add unseen.
    pub fn new(text: &str) -> Result<Passphrase, PassphraseError> {
        Passphrase::parse(text.as_bytes(), "the passphrase".to_owned())
    }

    pub fn read(path: &Path) -> Result<Passphrase, PassphraseError> {
        let mut bytes = Vec::new();
        let read = File::open(path).and_then(|file| file.take(BYTES_MAX as u64 + 1).read_to_end(&mut bytes));
        read.map_err(|source| PassphraseError::File { path: path.to_owned(), source })?;
        Passphrase::parse(&bytes, format!("the passphrase in {}", path.display()))
    }

    /// Reads the file, or else the environment variable if it is set. An empty variable is an error, because a script
    /// that has failed to fetch the passphrase must not go on without encryption.
    pub fn from_file_or_variable(path: Option<&Path>, variable: &str) -> Result<Option<Passphrase>, PassphraseError> {
        let parse = |value: &[u8]| Passphrase::parse(value, format!("the passphrase in {variable}"));
        path.map(Passphrase::read).or_else(|| Some(parse(env::var_os(variable)?.as_encoded_bytes()))).transpose()
    }

    fn parse(bytes: &[u8], origin: String) -> Result<Passphrase, PassphraseError> {
        let text = line(bytes).map_err(|rule| PassphraseError::Invalid { origin, rule })?;
        Ok(Passphrase { text: text.to_owned(), own: Derivation::fresh(), keys: Mutex::default() })
    }

    pub(crate) fn for_sealing(&self) -> Result<Derivation, PassphraseError> {
        if self.text.chars().count() < CHARACTERS_MIN { Err(PassphraseError::TooShort) } else { Ok(self.own) }
    }

    /// Holds the lock while it derives, so that concurrent callers do not multiply the memory.
    pub(crate) fn key(&self, derivation: Derivation) -> Key {
        let mut keys = self.keys.lock().unwrap_or_else(PoisonError::into_inner);
        if keys.len() >= KEYS_MAX {
            keys.clear();
        }
        keys.entry(derivation).or_insert_with(|| derivation.derive(&self.text)).clone()
    }
}

impl fmt::Debug for Passphrase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Passphrase").finish_non_exhaustive()
    }
}

fn line(bytes: &[u8]) -> Result<&str, &'static str> {
    if bytes.len() > BYTES_MAX {
        return Err(TOO_LONG);
    }
    match std::str::from_utf8(bytes).map_err(|_| NOT_TEXT)?.trim_start_matches('\u{feff}').trim() {
        "" => Err("is empty"),
        // UTF-16 without a byte-order mark.
        text if text.contains('\0') => Err(NOT_TEXT),
        // Using only the first line could make a comment the passphrase.
        text if text.contains(['\n', '\r']) => Err("has several lines; keep only the passphrase"),
        text if text.contains(|c: char| c.is_control() && c != '\t') => Err("contains a control character"),
        text => Ok(text),
    }
}

/// A daemon's passphrase file. It is read for each use, so that a new passphrase needs no restart.
#[derive(Debug)]
pub struct PassphraseFile {
    path: PathBuf,
    last: Mutex<Option<Arc<Passphrase>>>,
}

impl PassphraseFile {
    pub fn new(path: PathBuf) -> PassphraseFile {
        PassphraseFile { path, last: Mutex::default() }
    }

    /// Returns the same value, with its derived keys, while the passphrase stays the same.
    pub fn read(&self) -> Result<Arc<Passphrase>, PassphraseError> {
        let fresh = Passphrase::read(&self.path)?;
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        last.take_if(|last| last.text != fresh.text);
        Ok(last.get_or_insert_with(|| Arc::new(fresh)).clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_editors_add_is_not_part_of_the_passphrase() {
        for text in ["pä ss", "pä ss\n", "\u{feff}pä ss\r\n", "\n  pä ss\t\n\n", "pä ss\u{a0}\r"] {
            assert_eq!(line(text.as_bytes()), Ok("pä ss"), "{text:?}");
        }
    }

    #[test]
    fn an_ambiguous_file_is_refused_and_never_shown() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (bytes, rule) in [
            (&b" \n"[..], "is empty"),
            (b"# comment\nhidden\n", "several lines"),
            (b"hidden\xe4", "not UTF-8"),
            (b"h\0i\0d\0d\0e\0n\0\n\0", "not UTF-8"),
            (b"hidden\x1a", "control character"),
            (&b"hidden".repeat(200), "longer than"),
        ] {
            std::fs::write(file.path(), bytes).unwrap();
            let error = Passphrase::read(file.path()).unwrap_err().to_string();
            assert!(error.contains(rule) && !error.contains("hidden"), "{error}");
        }
        assert_eq!(format!("{:?}", Passphrase::new("hidden").unwrap()), "Passphrase { .. }");
    }

    #[test]
    fn a_daemon_follows_its_file_and_keeps_its_keys_while_that_is_unchanged() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("passphrase");
        let file = PassphraseFile::new(path.clone());
        let [first, same, other] = ["first", "first\n", "other"].map(|text| {
            std::fs::write(&path, text).unwrap();
            file.read().unwrap()
        });
        assert!(Arc::ptr_eq(&first, &same));
        assert_eq!(other.text, "other");
        std::fs::remove_file(&path).unwrap();
        assert!(matches!(file.read(), Err(PassphraseError::File { .. })));
    }
}
