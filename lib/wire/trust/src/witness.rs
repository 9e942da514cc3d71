//! The file that tells a host's own processes that it is a witness, so that they do not expect the CA's key.
//!
//! It grants and protects nothing: the other nodes go by the host's record.

use crate::{TrustError, pem_file};
use std::io::ErrorKind;
use std::path::Path;

const FILE_NAME: &str = "witness";

pub fn is_marked(credentials: &Path) -> bool {
    credentials.with_file_name(FILE_NAME).exists()
}

pub fn mark(credentials: &Path, is_witness: bool) -> Result<(), TrustError> {
    let path = credentials.with_file_name(FILE_NAME);
    if is_witness {
        return pem_file::write(&path, b"This host is a witness, and has neither the CA's key nor a master key.\n");
    }
    match std::fs::remove_file(&path) {
        Err(source) if source.kind() != ErrorKind::NotFound => Err(TrustError::File { action: "remove", path, source }),
        _ => Ok(()),
    }
}
