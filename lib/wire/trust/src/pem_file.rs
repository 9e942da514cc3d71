//! Files with a private key and certificates. Replaced by a rename, so a reader never sees a key with another key's certificate.

use crate::TrustError;
use ashlar_system::account::Account;
use ashlar_system::atomic_file::{self, Options, directory_of};
use base64::Engine;
use rustix::fs::{FlockOperation, flock};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use std::fs::{self, DirBuilder, File};
use std::io::{self, Read};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, lchown};
use std::path::Path;

/// Ours have 2 KiB.
const BYTES_MAX: u64 = 64 << 10;
/// RFC 7468, 2: 64 characters.
const LINE_BYTES: usize = 48;

pub(crate) fn encode(key: &[u8], certificates: &[&[u8]]) -> Vec<u8> {
    let sections = [("PRIVATE KEY", key)].into_iter().chain(certificates.iter().map(|der| ("CERTIFICATE", *der)));
    sections.flat_map(|(label, der)| section(label, der).into_bytes()).collect()
}

pub(crate) fn section(label: &str, der: &[u8]) -> String {
    let line = |bytes| base64::engine::general_purpose::STANDARD.encode(bytes) + "\n";
    let lines: String = der.chunks(LINE_BYTES).map(line).collect();
    format!("-----BEGIN {label}-----\n{lines}-----END {label}-----\n")
}

/// Returns the key, and at least `count_min` certificates.
pub(crate) fn decode(
    path: &Path,
    text: &[u8],
    count_min: usize,
) -> Result<(PrivatePkcs8KeyDer<'static>, Vec<CertificateDer<'static>>), TrustError> {
    let damaged = |lacks| TrustError::Damaged { path: path.to_owned(), lacks };
    let key = PrivatePkcs8KeyDer::from_pem_slice(text).map_err(|_| damaged("a private key in PEM"))?;
    let certificates: Vec<_> = CertificateDer::pem_slice_iter(text).map_while(Result::ok).collect();
    if certificates.len() < count_min { Err(damaged("a certificate")) } else { Ok((key, certificates)) }
}

/// Locks the directory of `path`, whose files the daemons of a host update concurrently. `None`: it does not exist yet.
pub(crate) fn lock(path: &Path) -> Result<Option<File>, TrustError> {
    let failed = |source| TrustError::File { action: "lock", path: directory_of(path).to_owned(), source };
    let directory = match File::open(directory_of(path)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened.map_err(failed)?,
    };
    let locked = rustix::io::retry_on_intr(|| flock(&directory, FlockOperation::LockExclusive));
    locked.map(|()| Some(directory)).map_err(|error| failed(error.into()))
}

pub(crate) fn read(path: &Path) -> Result<Vec<u8>, TrustError> {
    let failed = |source| TrustError::File { action: "read", path: path.to_owned(), source };
    let file = File::open(path).map_err(failed)?;
    let mut text = Vec::new();
    (&file).take(BYTES_MAX).read_to_end(&mut text).map_err(failed)?;
    match file.metadata().map_err(failed)?.mode() & 0o007 {
        0 => Ok(text),
        _ => Err(TrustError::Exposed { path: path.to_owned() }),
    }
}

/// Replaces a file that only the owner of its directory can read. Creates the directory if it is missing.
pub fn write(path: &Path, text: &[u8]) -> Result<(), TrustError> {
    let attempt = || {
        let directory = directory_of(path);
        match DirBuilder::new().mode(0o700).create(directory) {
            Ok(()) => {
                // What root writes into the daemons' directory must stay readable for them.
                if let Some(Account { uid, gid }) = Account::inherited_from(directory_of(directory)) {
                    lchown(directory, Some(uid), Some(gid))?;
                }
                File::open(directory_of(directory))?.sync_all()?;
            }
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(error),
        }
        atomic_file::replace(path, text, Options { owner: Account::inherited_from(directory), ..Options::PRIVATE })
    };
    attempt().map_err(|source| TrustError::File { action: "write", path: path.to_owned(), source })
}

/// Takes the access of other users to a regular file or a directory away, as earlier versions left it to the umask. One
/// that only its owner and a group may write is shared on purpose, and stays so.
pub fn make_private(path: &Path) -> io::Result<()> {
    let found = fs::metadata(path)?;
    let (mode, is_shared) = (found.mode() & 0o7777, found.mode() & 0o027 == 0o020);
    if mode & 0o077 == 0 || is_shared || !(found.is_file() || found.is_dir()) {
        return Ok(());
    }
    fs::set_permissions(path, fs::Permissions::from_mode(mode & !0o077))
}
