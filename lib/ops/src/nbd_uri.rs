//! The URIs of NBD exports. An export's name needs no escaping.

use ashlar_types::tenure::Tenure;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::net::SocketAddr;
use std::path::Path;

/// What is escaped in a query (RFC 3986, 2.1), so that a path may have any characters.
const ESCAPED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'/').remove(b'.').remove(b'_').remove(b'-').remove(b'~').remove(b':').remove(b'@');

/// Whether only the gateway's own host can connect to `HOST:PORT`.
pub fn is_loopback(address: &str) -> bool {
    address.starts_with("localhost:") || address.parse::<SocketAddr>().is_ok_and(|it| it.ip().is_loopback())
}

/// The name for a URI. It is plain on loopback, where the gateway recognizes a fenced guest by its process.
pub fn export_at<'a>(address: &str, export: &'a str) -> &'a str {
    if is_loopback(address) { Tenure::split(export).0 } else { export }
}

/// `address` is `HOST:PORT`, and `certificates` is the directory of the client's TLS files.
pub fn tcp(address: &str, export: &str, is_tls: bool, certificates: Option<&Path>) -> String {
    let uri = format!("{}://{address}/{}", if is_tls { "nbds" } else { "nbd" }, export_at(address, export));
    match certificates {
        Some(path) => format!("{uri}?tls-certificates={}", utf8_percent_encode(&path.to_string_lossy(), ESCAPED)),
        None => uri,
    }
}

pub fn unix(socket: &str, export: &str) -> String {
    format!("nbd+unix:///{export}?socket={}", utf8_percent_encode(socket, ESCAPED))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_in_uris_are_escaped() {
        assert_eq!(unix("/tmp/a b/nbd.sock", "db"), "nbd+unix:///db?socket=/tmp/a%20b/nbd.sock");
        assert_eq!(tcp("h:1", "db", true, Some(Path::new("/a&b?c"))), "nbds://h:1/db?tls-certificates=/a%26b%3Fc");
        assert_eq!(tcp("[::1]:1", "db@monday", false, None), "nbd://[::1]:1/db@monday");
    }

    #[test]
    fn a_uri_names_the_tenure_beyond_loopback() {
        assert_eq!(tcp("10.0.0.1:1", "db+0a-1-2-3", false, None), "nbd://10.0.0.1:1/db+0a-1-2-3");
        assert_eq!(tcp("127.0.0.1:1", "db+0a-1-2-3", false, None), "nbd://127.0.0.1:1/db");
    }
}
