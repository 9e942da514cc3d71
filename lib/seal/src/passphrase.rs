//! Reads passphrases, and keeps the keys that were derived from them. No error and no `Debug` output shows one.

use crate::Key;
use crate::derivation::Derivation;
use ashlar_system::secret;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::{env, fmt, io};

const CHARACTERS_MIN: usize = 12;
const BYTES_MAX: usize = 1024;
/// More than the files that a schedule can keep, each of which may have its own salt.
const KEYS_MAX: usize = 16 << 10;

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
        Passphrase::checked(secret::parse(text.as_bytes()), "the passphrase".to_owned())
    }

    pub fn read(path: &Path) -> Result<Passphrase, PassphraseError> {
        let text = secret::read(path).map_err(|source| PassphraseError::File { path: path.to_owned(), source })?;
        Passphrase::checked(Ok(&text), format!("the passphrase in {}", path.display()))
    }

    /// Reads the file, or else the environment variable if it is set. An empty variable is an error, because a script
    /// that has failed to fetch the passphrase must not go on without encryption.
    pub fn from_file_or_variable(path: Option<&Path>, variable: &str) -> Result<Option<Passphrase>, PassphraseError> {
        let parse = |value: &[u8]| Passphrase::checked(secret::parse(value), format!("the passphrase in {variable}"));
        path.map(Passphrase::read).or_else(|| Some(parse(env::var_os(variable)?.as_encoded_bytes()))).transpose()
    }

    /// Takes text that has been trimmed once. Trimming it again could drop more, and so give another key.
    fn checked(line: Result<&str, &'static str>, origin: String) -> Result<Passphrase, PassphraseError> {
        let text = line
            .and_then(|text| if text.len() > BYTES_MAX { Err("is longer than 1024 bytes") } else { Ok(text) })
            .map_err(|rule| PassphraseError::Invalid { origin, rule })?;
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

    /// Each file stands with the text from which 0.3.0 and 0.4.0 derived its key.
    #[test]
    fn a_file_gives_the_key_that_it_gave_in_earlier_releases() {
        let (file, derivation) = (tempfile::NamedTempFile::new().unwrap(), Derivation::fresh());
        for (contents, text) in [
            ("pä ss \n", "pä ss"),
            ("\u{feff}\u{feff} pä  ss\t\r\n\r\n", "pä  ss"),
            ("\n'pä\tss'\u{a0}\r", "'pä\tss'"),
            (" \u{feff}pa\u{308}ss\u{200b}", "\u{feff}pa\u{308}ss\u{200b}"),
        ] {
            std::fs::write(file.path(), contents).unwrap();
            let key = Passphrase::read(file.path()).unwrap().key(derivation);
            assert_eq!(key.expose(), derivation.derive(text).expose(), "{contents:?}");
        }
    }

    #[test]
    fn an_ambiguous_file_is_refused_and_never_shown() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (bytes, rule) in [
            (&b" \n"[..], "is empty"),
            (b"# comment\nhidden\n", "several lines"),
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
