//! Tells the metadata service from which machine a request comes. A cloned host has the names and certificates of its
//! original, so nothing else tells the two apart.

use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::LazyLock;
use tonic::Request;
use tonic::metadata::AsciiMetadataValue;

const HEADER: &str = "ashlar-machine";
const ID_BYTES_MAX: usize = 128;

/// A copy of the disk has `/etc/machine-id` too, so this names the running kernel, and the container within it.
static OWN_ID: LazyLock<String> = LazyLock::new(|| {
    match (std::fs::read_to_string("/proc/sys/kernel/random/boot_id"), std::fs::read_link("/proc/self/ns/net")) {
        (Ok(boot), Ok(network)) => format!("{}/{}", boot.trim(), network.display()),
        // Only the address then recognises the successor of this process.
        _ => format!("{:016x}", RandomState::new().hash_one(())),
    }
});

/// The sender's own account of where it runs. It guards against accidents, and grants nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Machine {
    /// The same for all processes of a machine, until it reboots.
    pub id: String,
    /// Its end of the connection.
    pub address: IpAddr,
}

impl Machine {
    pub(crate) fn own(address: IpAddr) -> Machine {
        Machine { id: OWN_ID.clone(), address }
    }

    /// The sender of a received request, if it names one.
    pub fn of<T>(request: &Request<T>) -> Option<Machine> {
        let (id, address) = request.metadata().get(HEADER)?.to_str().ok()?.split_once(' ')?;
        let address = address.parse().ok()?;
        (id.len() <= ID_BYTES_MAX).then(|| Machine { id: id.to_owned(), address })
    }

    /// Names this machine as the sender of `request`.
    pub fn label<T>(&self, mut request: Request<T>) -> Request<T> {
        if let Ok(value) = format!("{} {}", self.id, self.address).parse::<AsciiMetadataValue>() {
            request.metadata_mut().insert(HEADER, value);
        }
        request
    }

    /// The id outlasts a change of the address, and the address outlasts a reboot. A clone has neither.
    pub fn is_same_as(&self, other: &Machine) -> bool {
        self.id == other.id || self.address == other.address
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sender_arrives_unless_it_is_missing_or_too_long() {
        let own = Machine::own("fd00::1".parse().unwrap());
        let long = Machine { id: "x".repeat(ID_BYTES_MAX + 1), ..own.clone() };
        assert_eq!(Machine::of(&own.label(Request::new(()))), Some(own));
        assert_eq!(Machine::of(&long.label(Request::new(()))), None);
        assert_eq!(Machine::of(&Request::new(())), None);
    }
}
