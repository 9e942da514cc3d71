//! Certificates, which are read before they are verified, and join tokens.
#![no_main]

use ashlar_trust::{Certificate, JoinToken};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    if let Ok(certificate) = Certificate::parse(data) {
        assert!(certificate.is_due(certificate.expires_at + 1));
    }
    if let Ok(Ok(token)) = std::str::from_utf8(data).map(str::parse::<JoinToken>) {
        assert_eq!(token.encode().parse(), Ok(token));
    }
});
