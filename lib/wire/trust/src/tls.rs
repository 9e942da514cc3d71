//! rustls configurations. Each side sends the CA's certificate with its own, and the other knows it by its hash: so a host that has
//! only a token verifies exactly as one that has joined. Sessions are not resumed, so each connection proves a present certificate.

use crate::{Certificate, Distrust, Fingerprint, Role};
use ashlar_types::ClusterId;
use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{ClientConfig, DigitallySignedStruct, DistinguishedName, Error, ServerConfig, SignatureScheme};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

// Deprecated for its lack of post-quantum key exchange; the alternative is a second, large C library beside ring.
#[expect(deprecated)]
pub(crate) static PROVIDER: LazyLock<Arc<CryptoProvider>> =
    LazyLock::new(|| Arc::new(rustls::crypto::ring::default_provider()));

/// Returns the cryptography that the daemons use for TLS.
pub fn tls_provider() -> Arc<CryptoProvider> {
    PROVIDER.clone()
}

/// rustls wants one; nothing depends on it.
pub fn server_name() -> ServerName<'static> {
    ServerName::try_from("ashlar").expect("a DNS name")
}

pub(crate) fn client(verifier: Verifier, key: Option<Arc<CertifiedKey>>) -> Arc<ClientConfig> {
    let builder = ClientConfig::builder_with_provider(PROVIDER.clone()).with_protocol_versions(&[&TLS13]);
    let builder = builder.expect("ring has TLS 1.3").dangerous().with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = match key {
        Some(key) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))),
        None => builder.with_no_client_auth(),
    };
    config.resumption = Resumption::disabled();
    Arc::new(config)
}

pub(crate) fn server(verifier: Verifier, key: Arc<CertifiedKey>) -> Arc<ServerConfig> {
    let builder = ServerConfig::builder_with_provider(PROVIDER.clone()).with_protocol_versions(&[&TLS13]);
    let builder = builder.expect("ring has TLS 1.3").with_client_cert_verifier(Arc::new(verifier));
    let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
    config.send_tls13_tickets = 0;
    config.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
    Arc::new(config)
}

#[derive(Debug)]
pub(crate) struct Verifier {
    pub(crate) cluster: ClusterId,
    /// Two while the CA is being replaced.
    pub(crate) authorities: Vec<Fingerprint>,
    /// `None`: any.
    pub(crate) role: Option<Role>,
    /// Whether a client has to show a certificate.
    pub(crate) is_mandatory: bool,
}

impl Verifier {
    pub(crate) fn verify(
        &self,
        own: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        now: u64,
    ) -> Result<(), Distrust> {
        // What it claims is looked at before its signature only to say more exactly why it is refused.
        let certificate = Certificate::parse(own)?;
        if certificate.identity.cluster != self.cluster {
            return Err(Distrust::ForeignCluster { found: certificate.identity.cluster, expected: self.cluster });
        }
        certificate.check_time(now)?;
        let holder = certificate.identity;
        match (self.verify_chain(own, rest, now), self.role) {
            (Err(cause), _) => Err(Distrust::WrongAuthority { holder: Box::new(holder), cause }),
            (Ok(()), Some(expected)) if expected != holder.role => Err(Distrust::WrongRole { holder, expected }),
            (Ok(()), _) => Ok(()),
        }
    }

    pub(crate) fn verify_chain(
        &self,
        own: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        now: u64,
    ) -> Result<(), webpki::Error> {
        let trusted = rest.iter().filter(|der| self.authorities.contains(&Fingerprint::of(der)));
        let anchors: Vec<_> = trusted.map(webpki::anchor_from_trusted_cert).collect::<Result<_, _>>()?;
        if anchors.is_empty() {
            return Err(webpki::Error::UnknownIssuer);
        }
        // Only metadata nodes send a cross-certificate, for clients that do not know the new CA yet.
        let intermediates = if self.role == Some(Role::Mds) { rest } else { &[] };
        let (algorithms, now) = (PROVIDER.signature_verification_algorithms.all, Duration::from_secs(now));
        // All of ours are for both uses; the role says who may serve.
        let (own, usage) = (webpki::EndEntityCert::try_from(own)?, webpki::KeyUsage::client_auth());
        let now = UnixTime::since_unix_epoch(now);
        own.verify_for_usage(algorithms, &anchors, intermediates, now, usage, None, None).map(drop)
    }
}

type Signed = Result<HandshakeSignatureValid, Error>;

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(own, rest, now.as_secs())?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(&self, message: &[u8], by: &CertificateDer<'_>, is: &DigitallySignedStruct) -> Signed {
        verify_tls12_signature(message, by, is, &PROVIDER.signature_verification_algorithms)
    }

    fn verify_tls13_signature(&self, message: &[u8], by: &CertificateDer<'_>, is: &DigitallySignedStruct) -> Signed {
        verify_tls13_signature(message, by, is, &PROVIDER.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        PROVIDER.signature_verification_algorithms.supported_schemes()
    }
}

impl ClientCertVerifier for Verifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify(own, rest, now.as_secs())?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(&self, message: &[u8], by: &CertificateDer<'_>, is: &DigitallySignedStruct) -> Signed {
        ServerCertVerifier::verify_tls12_signature(self, message, by, is)
    }

    fn verify_tls13_signature(&self, message: &[u8], by: &CertificateDer<'_>, is: &DigitallySignedStruct) -> Signed {
        ServerCertVerifier::verify_tls13_signature(self, message, by, is)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ServerCertVerifier::supported_verify_schemes(self)
    }
}
