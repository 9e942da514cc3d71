//! Reads certificates and private keys from PEM files that operators provide.

use rustls::RootCertStore;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::path::Path;
use std::{fs, io};

/// Far more than a bundle of all public CAs.
const BYTES_MAX: u64 = 4 << 20;

/// Why a file is unusable. The messages never quote the file, which may contain a key.
#[derive(Debug, thiserror::Error)]
pub enum PemError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("it is not a regular file of at most {} MiB", BYTES_MAX >> 20)]
    NotSmallFile,
    #[error("the file is not PEM text; convert DER or PKCS#12 with openssl, and save UTF-16 as UTF-8")]
    Binary,
    #[error("the file has no -----BEGIN {0}----- line")]
    Missing(&'static str),
    #[error("the file has a truncated or damaged PEM section")]
    Damaged,
    #[error("the key is encrypted; remove its passphrase with `openssl pkey -in FILE -out NEW_FILE`")]
    Encrypted,
}

/// Returns the certificates in the file as trust anchors.
pub fn authorities(path: &Path) -> io::Result<RootCertStore> {
    let certificates = certificates(path);
    let mut roots = RootCertStore::empty();
    let (added, _) = roots.add_parsable_certificates(certificates.map_err(io::Error::other)?);
    if added == 0 { Err(io::Error::other("the file contains no valid CA certificate")) } else { Ok(roots) }
}

/// Returns all certificates in the file. There is at least one.
pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, PemError> {
    let text = read(path)?;
    match CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>() {
        Ok(all) if all.is_empty() => Err(PemError::Missing("CERTIFICATE")),
        Ok(all) => Ok(all),
        Err(_) => Err(PemError::Damaged),
    }
}

/// Returns the first private key in the file, which may be in PKCS#8, PKCS#1 or SEC1 format.
pub fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, PemError> {
    let text = read(path)?;
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|error| match error {
        _ if text.contains("BEGIN ENCRYPTED PRIVATE KEY") || text.contains("4,ENCRYPTED") => PemError::Encrypted,
        pem::Error::NoItemsFound => PemError::Missing("PRIVATE KEY"),
        _ => PemError::Damaged,
    })
}

fn read(path: &Path) -> Result<String, PemError> {
    let metadata = fs::metadata(path)?;
    if !metadata.is_file() || metadata.len() > BYTES_MAX {
        return Err(PemError::NotSmallFile);
    }
    let bytes = fs::read(path)?;
    let text = String::from_utf8_lossy(&bytes);
    if !text.contains("-----BEGIN ") && text.contains(['\0', char::REPLACEMENT_CHARACTER]) {
        return Err(PemError::Binary);
    }
    // The parser needs each marker at the start of a line. Byte order marks, indentation, and `cat` of files without a
    // final newline all break that.
    let text = text.replace('\u{feff}', "").replace("----------BEGIN ", "-----\n-----BEGIN ");
    Ok(text.split(['\r', '\n']).flat_map(|line| [line.trim(), "\n"]).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const CERTIFICATE: &str = "-----BEGIN CERTIFICATE-----\nAQID\n-----END CERTIFICATE-----\n";

    fn file(contents: impl AsRef<[u8]>) -> tempfile::NamedTempFile {
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        fs::write(file.path(), contents).expect("written");
        file
    }

    #[test]
    fn concatenated_files_are_read_however_they_were_saved() {
        for text in [
            CERTIFICATE.replace('\n', "\r\n"),
            CERTIFICATE.replace('\n', " \n    "),
            CERTIFICATE.trim_end().to_owned(),
            format!("\u{feff}{}", CERTIFICATE.trim_end()),
            format!("Bag Attributes\n    friendlyName: api\n{CERTIFICATE}"),
        ] {
            let file = file(text.repeat(2) + &text.replace("CERTIFICATE", "EC PRIVATE KEY"));
            assert_eq!(certificates(file.path()).expect(&text), vec![CertificateDer::from(vec![1, 2, 3]); 2]);
            assert_eq!(private_key(file.path()).expect(&text).secret_der(), [1, 2, 3]);
        }
    }

    #[test]
    fn unusable_files_are_rejected_with_the_cause() {
        let truncated = format!("{CERTIFICATE}-----BEGIN CERTIFICATE-----\nAQ");
        assert!(matches!(certificates(file(truncated).path()), Err(PemError::Damaged)));
        assert!(matches!(certificates(file("").path()), Err(PemError::Missing(_))));
        assert!(matches!(certificates(file([0x30, 0x82, 1, 0]).path()), Err(PemError::Binary)));
        assert!(matches!(certificates(&std::env::temp_dir()), Err(PemError::NotSmallFile)));
        assert!(matches!(private_key(file(CERTIFICATE).path()), Err(PemError::Missing(_))));
    }
}
