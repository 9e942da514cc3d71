//! What a disk is called over vhost-user. The gateway and `volume attach` both work it out of the attachment.

use crate::config::SOCKET_PATH_BYTES_MAX;
use ashlar_driver_vhost::Serial;
use ashlar_types::{ClusterId, DiskName, StableId};
use data_encoding::HEXLOWER;
use ring::digest::{SHA256, digest};
use std::path::{Path, PathBuf};

#[derive(Debug, thiserror::Error)]
#[error("its socket {} would be longer than {SOCKET_PATH_BYTES_MAX} bytes; give the gateway a shorter nbd_socket", .0.display())]
pub struct TooLong(PathBuf);

/// By ids, not names: these are short, and a guest that reconnects never finds another volume there.
pub fn path(nbd_socket: &Path, volume: StableId, name: &DiskName) -> Result<PathBuf, TooLong> {
    let snapshot = name.snapshot.as_ref().map(|snapshot| format!("-{}", &hash(snapshot.as_str())[..12]));
    let path = nbd_socket.with_extension(format!("vhost-{}{}.sock", volume.0, snapshot.unwrap_or_default()));
    if path.as_os_str().len() > SOCKET_PATH_BYTES_MAX { Err(TooLong(path)) } else { Ok(path) }
}

/// Guests mount by it, so it never changes.
pub fn serial(cluster: ClusterId, volume: StableId, name: &DiskName) -> Serial {
    let snapshot = name.snapshot.as_ref().map_or("", |snapshot| snapshot.as_str());
    let hash = hash(&format!("{cluster}/{}/{snapshot}", volume.0));
    Serial(std::array::from_fn(|index| hash.as_bytes()[index]))
}

pub(crate) fn hash(text: &str) -> String {
    HEXLOWER.encode(digest(&SHA256, text.as_bytes()).as_ref())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// They stand in definitions of virtual machines, and in their fstabs.
    #[test]
    fn sockets_and_serials_stay_as_they_are() {
        let [volume, snapshot] = ["v", "v@s"].map(|name| name.parse::<DiskName>().expect("a name"));
        let socket = |name| path(Path::new("/run/nbd.sock"), StableId(7), name).expect("short");
        assert_eq!(socket(&volume), Path::new("/run/nbd.vhost-7.sock"));
        assert_eq!(socket(&snapshot), Path::new("/run/nbd.vhost-7-043a718774c5.sock"));
        assert_eq!(&serial(ClusterId(1), StableId(7), &volume).0, b"595f6dd45da85a1b7165");
        assert_eq!(&serial(ClusterId(1), StableId(7), &snapshot).0, b"a0c97334f85081977593");
        assert!(path(Path::new(&format!("/{}.sock", "x".repeat(100))), StableId(7), &volume).is_err());
    }
}
