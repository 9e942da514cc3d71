//! The file with the master key, by which the API seals the keys of encrypted volumes: 64 hexadecimal digits. Without it those volumes can't be read any more.

use crate::error::DaemonError;
use ashlar_system::{private_file, random, secret};
use ashlar_volume_api::core::secret::seal::MasterKey;
use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// For others than owner and group.
const OTHERS: u32 = 0o007;

pub fn read(path: &Path) -> Result<MasterKey, DaemonError> {
    let file = |source| DaemonError::File { action: "read the master key", path: path.to_owned(), source };
    let wrong = |reason: &str| DaemonError::Config { path: path.to_owned(), reason: reason.to_owned() };
    let text = match secret::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            return Err(wrong(
                "the master key (master_key_file) is missing; encrypted volumes need it, so restore it from your \
                 backup",
            ));
        }
        text => text.map_err(file)?,
    };
    if path.metadata().map_err(file)?.permissions().mode() & OTHERS != 0 {
        return Err(wrong("the master key is accessible to other users; restrict it with `chmod o=`"));
    }
    let key = HEXLOWER_PERMISSIVE.decode(text.as_bytes()).ok().and_then(|key| <[u8; 32]>::try_from(key).ok());
    key.map(|key| MasterKey::new(&key)).ok_or_else(|| {
        wrong("is not a valid master key: expected exactly 64 hexadecimal digits, as printed by `openssl rand -hex 32`")
    })
}

/// One that is there stays.
pub fn make(path: &Path) -> Result<(), DaemonError> {
    if path.exists() {
        return Ok(());
    }
    let mut key = [0; 32];
    random::fill(&mut key)?;
    Ok(private_file::write(path, &(HEXLOWER.encode(&key) + "\n"))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_master_key_is_made_once_and_what_is_wrong_with_it_is_said_without_it() {
        let folder = tempfile::tempdir().expect("temporary folder");
        let path = folder.path().join("master-key");
        assert!(read(&path).expect_err("not there").one_line().contains("from your backup"));
        make(&path).expect("writable");
        let name = read(&path).expect("readable").name().to_owned();
        make(&path).expect("there");
        assert_eq!(read(&path).expect("readable").name(), name);

        let text = std::fs::read_to_string(&path).expect("readable");
        std::fs::set_permissions(&path, PermissionsExt::from_mode(0o644)).expect("ours");
        let open = read(&path).expect_err("open to all").one_line();
        std::fs::set_permissions(&path, PermissionsExt::from_mode(0o600)).expect("ours");
        std::fs::write(&path, format!("\u{feff} {} \r\n\r\n", text.trim().to_uppercase())).expect("ours");
        assert_eq!(read(&path).expect("readable").name(), name);
        std::fs::write(&path, &text[1..]).expect("ours");
        let short = read(&path).expect_err("too short").one_line();
        assert!(open.contains("chmod") && short.contains("64 hexadecimal digits"), "{open} {short}");
        assert!(!short.contains(&text[1..9]), "{short}");
    }
}
