//! The host names and IP addresses for which the cluster's CA issues an HTTPS server certificate.

use crate::TrustError;
use rustls::pki_types::ServerName;
use std::collections::BTreeSet;

/// Keeps a request for a certificate within the 4 KiB that the metadata service accepts.
const BYTES_MAX: usize = 2048;
const COUNT_MAX: usize = 64;

/// The key of an HTTPS server certificate in an enrolment reply. No role has this name.
pub const HTTPS_CERTIFICATE: &str = "https";

/// A non-empty set of DNS names and IP addresses, without wildcards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpsNames(BTreeSet<String>);

impl HttpsNames {
    /// Validates the names and removes duplicates.
    pub fn new(names: impl IntoIterator<Item = impl AsRef<str>>) -> Result<HttpsNames, TrustError> {
        let names = names.into_iter().map(|name| normalize(name.as_ref())).collect::<Result<BTreeSet<_>, _>>()?;
        if !(1..=COUNT_MAX).contains(&names.len()) || names.iter().map(String::len).sum::<usize>() > BYTES_MAX {
            return Err(TrustError::HttpsNameCount { count_max: COUNT_MAX, bytes_max: BYTES_MAX });
        }
        Ok(HttpsNames(names))
    }

    pub fn to_vec(&self) -> Vec<String> {
        self.0.iter().cloned().collect()
    }
}

fn normalize(name: &str) -> Result<String, TrustError> {
    let parsed = ServerName::try_from(name).map_err(|_| TrustError::HttpsName(name.to_owned()))?;
    // A certificate holds a fully qualified name without its final dot.
    Ok(parsed.to_str().trim_end_matches('.').to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::Verifier;
    use crate::{Authority, Distrust, Key, tls_provider, unix_now};
    use ashlar_types::ClusterId;
    use rustls::pki_types::{CertificateDer, UnixTime};
    use webpki::{EndEntityCert, KeyUsage};

    #[test]
    fn only_host_names_and_addresses_are_accepted() {
        let names = HttpsNames::new(["API.test.", "api.test", "0:0:0:0:0:0:0:1"]).expect("valid names");
        assert_eq!(names.to_vec(), ["::1", "api.test"]);
        for name in ["", "*.test", "api.test:8776", "ashlar://1/admin/h1/0", "10.0.0.256"] {
            assert!(matches!(HttpsNames::new([name]), Err(TrustError::HttpsName(_))), "{name}");
        }
        for count in [0, COUNT_MAX + 1] {
            let names = HttpsNames::new((0..count).map(|n| format!("host{n}")));
            assert!(matches!(names, Err(TrustError::HttpsNameCount { .. })), "{count}");
        }
    }

    #[test]
    fn an_https_certificate_proves_its_names_and_grants_no_role() {
        let cluster = ClusterId(1);
        let (authority, key) = (Authority::generate(cluster).expect("a CA"), Key::generate().expect("a key"));
        let names = HttpsNames::new(["api.test", "127.0.0.2"]).expect("valid names");
        let issued = authority.sign_https(cluster, &names, key.public(), unix_now(), 3600).expect("signed");
        let chain = [issued.certificate, issued.authority].map(CertificateDer::from);

        let parsed = EndEntityCert::try_from(&chain[0]).expect("a certificate");
        for (name, is_valid) in [("api.test", true), ("127.0.0.2", true), ("127.0.0.3", false)] {
            let name = ServerName::try_from(name).expect("a name");
            assert_eq!(parsed.verify_is_valid_for_subject_name(&name).is_ok(), is_valid, "{name:?}");
        }
        let anchors = [webpki::anchor_from_trusted_cert(&chain[1]).expect("a CA")];
        let algorithms = tls_provider().signature_verification_algorithms.all;
        for (usage, is_valid) in [(KeyUsage::server_auth(), true), (KeyUsage::client_auth(), false)] {
            let path = parsed.verify_for_usage(algorithms, &anchors, &[], UnixTime::now(), usage, None, None);
            assert_eq!(path.is_ok(), is_valid);
        }
        let verifier = Verifier { cluster, authorities: vec![authority.fingerprint()], role: None, is_mandatory: true };
        assert_eq!(verifier.verify(&chain[0], &chain[1..], unix_now()), Err(Distrust::Unreadable));
    }
}
