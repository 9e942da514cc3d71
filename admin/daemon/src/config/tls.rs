//! The `[tls]` table of the volume API's configuration.

use super::ApiConfig;
use ashlar_trust::HttpsNames;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use url::Url;

/// Without `certificate`, the cluster's CA issues the certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsConfig {
    /// A PEM file with the server's certificate and any intermediate certificates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<PathBuf>,
    /// A PEM file with the private key. Default: the `certificate` file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<PathBuf>,
    /// The CA file that the openrc names for clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
    /// Additional host names and IP addresses for the certificate from the cluster's CA.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub names: Vec<String>,
}

static CLUSTER_CA: TlsConfig = TlsConfig { certificate: None, key: None, ca_file: None, names: Vec::new() };

impl ApiConfig {
    /// Returns `None` if the API serves plain HTTP.
    pub fn tls(&self) -> Option<&TlsConfig> {
        self.tls.as_ref().or(self.https.then_some(&CLUSTER_CA))
    }

    /// Returns where the API writes the cluster's CA certificate. Its systemd unit can write to that directory.
    pub fn cluster_ca_file(&self) -> Option<PathBuf> {
        self.credentials.as_deref().map(ashlar_trust::directory::ca_file)
    }

    /// Returns the CA file with which clients verify the API, if one is known.
    pub fn client_ca_file(&self) -> Option<PathBuf> {
        let tls = self.tls()?;
        tls.ca_file.clone().or_else(|| self.cluster_ca_file().filter(|_| tls.certificate.is_none()))
    }

    /// Returns the host of [`ApiConfig::endpoint`] as a certificate names it.
    pub fn endpoint_host(&self) -> Option<String> {
        Some(Url::parse(&self.endpoint()).ok()?.host_str()?.trim_matches(['[', ']']).to_owned())
    }

    pub(super) fn check_tls(&self) -> Result<(), String> {
        let Some(tls) = self.tls() else { return Ok(()) };
        for (field, path) in [("certificate", &tls.certificate), ("key", &tls.key), ("ca_file", &tls.ca_file)] {
            if path.as_ref().is_some_and(|path| !path.is_absolute()) {
                return Err(format!("tls.{field}: is not an absolute path"));
            }
        }
        if self.public_endpoint.as_ref().is_some_and(|url| !url.starts_with("https://")) {
            return Err("public_endpoint: must start with https:// when https or [tls] is set".to_owned());
        }
        match tls.certificate {
            None if tls.key.is_some() => Err("tls.key: requires tls.certificate".to_owned()),
            None if self.credentials.is_none() => {
                Err("tls: set tls.certificate, or set credentials to use the cluster's CA".to_owned())
            }
            _ if tls.names.is_empty() => Ok(()),
            None => HttpsNames::new(&tls.names).map(drop).map_err(|error| format!("tls.names: {error}")),
            Some(_) => Err("tls.names: applies only to the cluster's CA; remove it or tls.certificate".to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(listen: &str, rest: &str) -> ApiConfig {
        toml::from_str(&format!("listen = '{listen}'\nmds = ['127.0.0.1:1']\n{rest}")).expect(rest)
    }

    #[test]
    fn mistakes_are_named_by_field() {
        for (text, field) in [
            ("[tls]", "tls:"),
            ("tls.key = '/k'", "tls.key:"),
            ("tls.certificate = 'c'", "tls.certificate:"),
            ("tls.certificate = '/c'\ntls.names = ['api.test']", "tls.names:"),
            ("credentials = '/c'\ntls.names = ['api.test:8776']", "tls.names:"),
            ("public_endpoint = 'http://api.test'\ntls.certificate = '/c'", "public_endpoint:"),
        ] {
            let reason = config("127.0.0.1:1", text).check().expect_err(text);
            assert!(reason.starts_with(field), "{reason}");
        }
    }

    #[test]
    fn the_endpoint_has_a_host_that_a_certificate_can_name() {
        for (listen, text, endpoint, host) in [
            ("127.0.0.1:1", "", "http://127.0.0.1:1", "127.0.0.1"),
            ("[::1]:1", "https = true", "https://[::1]:1", "::1"),
            ("0.0.0.0:1", "https = true\n[tls]\nnames = ['a.test']", "https://a.test:1", "a.test"),
            ("[::1]:1", "[tls]", "https://[::1]:1", "::1"),
            ("[::]:1", "tls.names = ['::1']", "https://[::1]:1", "::1"),
            ("0.0.0.0:1", "tls.names = ['api.test']", "https://api.test:1", "api.test"),
            ("0.0.0.0:1", "public_endpoint = 'https://lb.test'\n[tls]", "https://lb.test", "lb.test"),
        ] {
            let config = config(listen, text);
            assert_eq!(config.endpoint(), endpoint);
            assert_eq!(config.endpoint_host().as_deref(), Some(host));
        }
    }
}
