//! The names of master keys.

use crate::{KmsError, random_secret};
use ashlar_types::ClusterId;
use data_encoding::HEXLOWER;

pub(crate) fn fresh(cluster: ClusterId) -> String {
    prefix(cluster) + &HEXLOWER.encode(&random_secret().0[..8])
}

/// False for markers, sealing keys, and the keys of other clusters.
pub fn is_master_key_of(cluster: ClusterId, name: &str) -> bool {
    let random = name.strip_prefix(prefix(cluster).as_str());
    random.is_some_and(|digits| digits.len() == 16 && digits.bytes().all(|digit| digit.is_ascii_hexdigit()))
}

fn prefix(cluster: ClusterId) -> String {
    format!("ashlar-{:08x}-", cluster.0 >> 96)
}

/// Returns the name of the cluster's marker: an unused key that stays in each server in which the cluster has created
/// a key. Without it, a key that is already destroyed could not be told from a key that is looked for in the wrong place.
pub(crate) fn marker(name: &str) -> String {
    format!("{}-marker", name.rsplit_once('-').map_or(name, |(cluster, _)| cluster))
}

/// Names become parts of URLs and of the key file's lines.
pub(crate) fn check(name: &str) -> Result<(), KmsError> {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    if is_plain && (1..=128).contains(&name.len()) { Ok(()) } else { Err(KmsError::InvalidName) }
}
