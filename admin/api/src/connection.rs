//! The text that a user copies to connect to an NBD export.

use ashlar_ops::nbd_uri;
use serde::Serialize;
use utoipa::ToSchema;

#[derive(Serialize, ToSchema)]
pub struct Connection {
    uri: String,
    /// A shell command that maps the volume to `/dev/nbd0`.
    command: String,
    libvirt_xml: String,
}

impl Connection {
    /// Returns `None` unless the address is a plain `HOST:PORT`: a gateway chooses it, and the user pastes it into a shell.
    /// `export` needs no escaping.
    pub fn nbd(address: &str, export: &str, is_tls: bool, read_only: bool) -> Option<Connection> {
        if !address.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_:[]".contains(&byte)) {
            return None;
        }
        let (host, port) = address.rsplit_once(':')?;
        let host = host.trim_matches(['[', ']']);
        let when = |condition: bool, text: &'static str| if condition { text } else { "" };
        Some(Connection {
            uri: nbd_uri::tcp(address, export, is_tls, None),
            command: format!(
                "sudo nbd-client -N {} {host} {port} /dev/nbd0{}{}",
                nbd_uri::export_at(address, export),
                when(read_only, " -readonly"),
                when(is_tls, " -cacertfile ca-cert.pem -certfile client-cert.pem -keyfile client-key.pem"),
            ),
            libvirt_xml: format!(
                "<disk type='network' device='disk'>
  <driver name='qemu' type='raw' cache='none' discard='unmap'/>
  <source protocol='nbd' name='{export}'{}>
    <host name='{host}' port='{port}'/>
  </source>
  <target dev='vdb' bus='virtio'/>{}
</disk>",
                when(is_tls, " tls='yes'"),
                when(read_only, "\n  <readonly/>"),
            ),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_reflects_tls_and_the_mode_and_never_contains_markup() {
        let connection = Connection::nbd("[::1]:10809", "db@monday", true, true).expect("a valid address");
        assert_eq!(connection.uri, "nbds://[::1]:10809/db@monday");
        for part in ["name='::1' port='10809'", "tls='yes'", "<readonly/>"] {
            assert!(connection.libvirt_xml.contains(part), "{part}");
        }
        assert!(["", "a b:1", "a'/>:1"].iter().all(|address| Connection::nbd(address, "db", false, false).is_none()));
    }
}
