//! The arguments of `ashlar nvme` and `ashlar volume attach --nvme`.

use super::name;
use ashlar_types::Name;
use ashlar_types::nvme::{NQN_BYTES_MAX, is_nqn};
use clap::{Args, Subcommand};
use std::path::PathBuf;

/// Each option lists these itself, because clap waives `requires` if the required option conflicts with a given one.
const NOT_FOR_NVME: [&str; 12] = [
    "nbd",
    "iscsi",
    "vhost_user",
    "device",
    "initiator",
    "chap",
    "chap_mutual",
    "chap_secret_file",
    "allow",
    "resizable",
    "libvirt",
    "libvirt_target",
];

#[derive(Debug, Subcommand)]
pub enum NvmeCommand {
    /// List the NVMe/TCP subsystems and their permitted hosts
    Subsystems,
    /// List reservations and registered hosts
    Reservations {
        /// Volume to show [default: all]
        #[arg(value_parser = name)]
        name: Option<Name>,
    },
}

#[derive(Clone, Debug, Args)]
pub struct NvmeArgs {
    /// Attach over NVMe/TCP, and print the `nvme connect` commands
    #[arg(id = "nvme", long = "nvme", conflicts_with_all = NOT_FOR_NVME)]
    pub is_chosen: bool,
    /// NVMe host that may connect; with --shared, list several with commas or repeat the command [default: any with the secret]
    #[arg(long, value_name = "NQN", requires = "nvme", conflicts_with_all = NOT_FOR_NVME, value_parser = host_nqn)]
    pub host_nqn: Option<String>,
    /// Authenticate the NVMe host with DH-HMAC-CHAP
    #[arg(long, requires = "nvme", conflicts_with_all = NOT_FOR_NVME)]
    pub dhchap: bool,
    /// Authenticate both the NVMe host and the controller with DH-HMAC-CHAP
    #[arg(long, requires = "nvme", conflicts_with_all = NOT_FOR_NVME)]
    pub dhchap_mutual: bool,
    /// Require TLS with a pre-shared key for NVMe/TCP; needs --host-nqn
    #[arg(long, requires = "host_nqn", conflicts_with_all = NOT_FOR_NVME)]
    pub tls: bool,
    /// File with keys for --dhchap, --dhchap-mutual and --tls [default: generated]
    ///
    /// Write one key per line. The first DHHC-1 key is the host's, and the second is the controller's.
    #[arg(long, value_name = "FILE", requires = "nvme", conflicts_with_all = NOT_FOR_NVME)]
    pub nvme_key_file: Option<PathBuf>,
}

/// Returns the distinct NQNs, joined by commas. Linux separates its connection options by commas, so no host has one
/// in its NQN.
pub fn host_nqn(text: &str) -> Result<String, String> {
    let mut hosts: Vec<&str> = Vec::new();
    for host in text.split(',').map(str::trim) {
        if !is_nqn(host) {
            return Err(format!(
                "an NQN starts with \"nqn.\" and has at most {NQN_BYTES_MAX} bytes without spaces; see /etc/nvme/hostnqn"
            ));
        }
        if !hosts.contains(&host) {
            hosts.push(host);
        }
    }
    Ok(hosts.join(","))
}

/// The hosts in the value of `--host-nqn`, if it names more than one.
pub fn several_hosts(host_nqn: Option<&str>) -> Option<Vec<String>> {
    host_nqn.filter(|list| list.contains(',')).map(|list| list.split(',').map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_separated_by_commas_and_trimmed() {
        let hosts = |text: &str| several_hosts(Some(host_nqn(text).expect("valid").as_str()));
        assert_eq!(hosts(" nqn.a, nqn.b\r\n").expect("two hosts"), ["nqn.a", "nqn.b"]);
        assert_eq!(hosts("nqn.a,nqn.a"), None);
        assert_eq!(host_nqn("\tnqn.a\n").expect("valid"), "nqn.a");
        for wrong in ["", "nqn.a,", "nqn.a,b", "nqn.a nqn.b"] {
            assert!(host_nqn(wrong).is_err(), "{wrong}");
        }
    }
}
