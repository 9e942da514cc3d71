//! The keys of `volume attach --nvme`: those in the user's file, and new ones for the rest.

use crate::args::NvmeArgs;
use crate::error::CliError;
use ashlar_types::nvme::{HostKeys, Key, KeyKind};
use std::path::Path;

const SHA256_BYTES: usize = 32;
/// A TLS identity has room for 200 bytes of NQNs, and a subsystem's takes up to 66.
const TLS_HOST_NQN_BYTES_MAX: usize = 134;

pub fn choose(args: &NvmeArgs, needs_secret: bool) -> Result<HostKeys, CliError> {
    if args.tls && args.host_nqn.as_ref().is_some_and(|nqn| nqn.len() > TLS_HOST_NQN_BYTES_MAX) {
        let what = format!("with --tls, the host's NQN can have at most {TLS_HOST_NQN_BYTES_MAX} bytes");
        return Err(CliError::Usage { what });
    }
    let given = match &args.nvme_key_file {
        Some(path) => read(path).map_err(|reason| CliError::Config { path: path.clone(), reason })?,
        None => HostKeys::default(),
    };
    Ok(HostKeys {
        host: complete(given.host, KeyKind::DhChap, "--dhchap", needs_secret || args.dhchap || args.dhchap_mutual)?,
        controller: complete(given.controller, KeyKind::DhChap, "--dhchap-mutual", args.dhchap_mutual)?,
        tls: complete(given.tls, KeyKind::Tls, "--tls", args.tls)?,
    })
}

fn complete(given: Option<Key>, kind: KeyKind, option: &str, is_wanted: bool) -> Result<Option<Key>, CliError> {
    match given {
        Some(_) if !is_wanted => {
            let what = format!("the key file has a key for {option}; add that option, or remove the key");
            Err(CliError::Usage { what })
        }
        None if is_wanted => {
            let mut random = [0; SHA256_BYTES];
            ashlar_system::random::fill(&mut random)?;
            Ok(Some(Key::new(kind, random)))
        }
        given => Ok(given),
    }
}

/// Errors never quote the file.
fn read(path: &Path) -> Result<HostKeys, String> {
    let text = ashlar_system::secret::read_text(path).map_err(|error| format!("cannot read the keys: {error}"))?;
    let mut keys = HostKeys::default();
    // Files that were concatenated have byte order marks in the middle.
    let lines = text.lines().map(|line| line.trim_start_matches('\u{feff}').trim());
    for (number, line) in (1..).zip(lines).filter(|(_, line)| !line.is_empty()) {
        let key = line.parse().map_err(|error| format!("line {number}: {error}"))?;
        add(&mut keys, key).map_err(|reason| format!("line {number}: {reason}"))?;
    }
    if keys == HostKeys::default() { Err("the file has no key".to_owned()) } else { Ok(keys) }
}

fn add(keys: &mut HostKeys, key: Key) -> Result<(), &'static str> {
    let place = match (key.kind, &keys.host) {
        (KeyKind::Tls, _) if key.bytes.len() != SHA256_BYTES => {
            return Err("the TLS key must be for SHA-256; create one with `nvme gen-tls-key --hmac 1`");
        }
        (KeyKind::Tls, _) => &mut keys.tls,
        (KeyKind::DhChap, None) => &mut keys.host,
        (KeyKind::DhChap, Some(host)) if host.bytes == key.bytes => {
            return Err("the controller's secret must differ from the host's");
        }
        (KeyKind::DhChap, Some(_)) => &mut keys.controller,
    };
    place.replace(key).map_or(Ok(()), |_| Err("the file may have at most two DHHC-1 keys and one TLS key"))
}
