//! A cluster's mirroring key, and the TLS configurations that use it.
//!
//! The certificate is self-signed, so no daemon of any cluster accepts it. The handshake proves only that the other side
//! has the key of a peer certificate. Callers must compare its [`Identity`] with the pinned one before they trust it.

use crate::LinkError;
use ashlar_trust::{Fingerprint, tls_provider};
use ashlar_types::ClusterId;
use rcgen::{CertificateParams, DnType, KeyPair, PKCS_ECDSA_P256_SHA256, SanType};
use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::version::TLS13;
use rustls::{
    CertificateError, ClientConfig, CommonState, DigitallySignedStruct, DistinguishedName, Error, PeerIncompatible,
    ServerConfig, SignatureScheme,
};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;
use tokio_rustls::{TlsAcceptor, TlsConnector};

/// Marks the peer role. A cluster's CA never signs a URI with this scheme.
const URI_PREFIX: &str = "ashlar-peer://";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) cluster: ClusterId,
    pub(crate) certificate: Fingerprint,
}

impl Identity {
    pub(crate) fn of_other_side(connection: &CommonState) -> Option<Identity> {
        Identity::parse(connection.peer_certificates()?.first()?).ok()
    }

    fn parse(der: &CertificateDer<'_>) -> Result<Identity, Error> {
        let parsed = webpki::EndEntityCert::try_from(der).map_err(|_| CertificateError::BadEncoding)?;
        let id = parsed.valid_uri_names().find_map(|uri| uri.strip_prefix(URI_PREFIX)?.parse::<ClusterId>().ok());
        Ok(Identity { cluster: id.ok_or(CertificateError::InvalidPurpose)?, certificate: Fingerprint::of(der) })
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ClusterKey {
    cluster: ClusterId,
    /// X.509 in DER. Its dates are not checked, so that a pairing survives any time without contact.
    certificate: Vec<u8>,
    /// PKCS #8.
    private_key: Vec<u8>,
}

impl ClusterKey {
    pub(crate) fn generate(cluster: ClusterId) -> Result<ClusterKey, LinkError> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(key_error)?;
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "Ashlar mirror peer");
        params.subject_alt_names = vec![SanType::URI(format!("{URI_PREFIX}{cluster}").try_into().map_err(key_error)?)];
        let certificate = params.self_signed(&key).map_err(key_error)?.der().to_vec();
        Ok(ClusterKey { cluster, certificate, private_key: key.serialize_der() })
    }

    pub(crate) fn identity(&self) -> Identity {
        Identity { cluster: self.cluster, certificate: Fingerprint::of(&self.certificate) }
    }

    pub(crate) fn connector(&self) -> Result<TlsConnector, LinkError> {
        let (chain, key) = self.parts();
        let mut config = ClientConfig::builder_with_provider(tls_provider())
            .with_protocol_versions(&[&TLS13])
            .map_err(key_error)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(PeerRole))
            .with_client_auth_cert(chain, key)
            .map_err(key_error)?;
        config.resumption = Resumption::disabled();
        Ok(Arc::new(config).into())
    }

    pub(crate) fn acceptor(&self) -> Result<TlsAcceptor, LinkError> {
        let (chain, key) = self.parts();
        let mut config = ServerConfig::builder_with_provider(tls_provider())
            .with_protocol_versions(&[&TLS13])
            .map_err(key_error)?
            .with_client_cert_verifier(Arc::new(PeerRole))
            .with_single_cert(chain, key)
            .map_err(key_error)?;
        config.send_tls13_tickets = 0;
        Ok(Arc::new(config).into())
    }

    fn parts(&self) -> (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>) {
        (vec![self.certificate.clone().into()], PrivateKeyDer::Pkcs8(self.private_key.clone().into()))
    }
}

impl fmt::Debug for ClusterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterKey").field("cluster", &self.cluster).finish_non_exhaustive()
    }
}

pub(crate) fn key_error(error: impl std::error::Error + Send + Sync + 'static) -> LinkError {
    LinkError::Key(Box::new(error))
}

/// Accepts any certificate with the peer role, because a cluster that redeems a token is not pinned yet.
#[derive(Debug)]
struct PeerRole;

type Der<'a> = CertificateDer<'a>;
type Verified = Result<HandshakeSignatureValid, Error>;

impl ServerCertVerifier for PeerRole {
    fn verify_server_cert(
        &self,
        certificate: &Der<'_>,
        _: &[Der<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Identity::parse(certificate).map(|_| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(&self, _: &[u8], _: &Der<'_>, _: &DigitallySignedStruct) -> Verified {
        Err(PeerIncompatible::Tls12NotOffered.into())
    }

    fn verify_tls13_signature(&self, message: &[u8], signer: &Der<'_>, signature: &DigitallySignedStruct) -> Verified {
        let algorithms = tls_provider().signature_verification_algorithms;
        rustls::crypto::verify_tls13_signature(message, signer, signature, &algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        tls_provider().signature_verification_algorithms.supported_schemes()
    }
}

impl ClientCertVerifier for PeerRole {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        certificate: &Der<'_>,
        _: &[Der<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Identity::parse(certificate).map(|_| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(&self, _: &[u8], _: &Der<'_>, _: &DigitallySignedStruct) -> Verified {
        Err(PeerIncompatible::Tls12NotOffered.into())
    }

    fn verify_tls13_signature(&self, message: &[u8], signer: &Der<'_>, signature: &DigitallySignedStruct) -> Verified {
        ServerCertVerifier::verify_tls13_signature(self, message, signer, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ServerCertVerifier::supported_verify_schemes(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_trust::{Authority, Key, Role, server_name, unix_now};
    use rustls::sign::{CertifiedKey, SingleCertAndKey};

    const CLUSTER: ClusterId = ClusterId(7);

    fn key() -> ClusterKey {
        ClusterKey::generate(CLUSTER).expect("a key")
    }

    /// Whether the server completes the handshake.
    async fn connects(client: TlsConnector, server: TlsAcceptor) -> bool {
        let (near, far) = tokio::io::duplex(1 << 16);
        tokio::join!(client.connect(server_name(), near), server.accept(far)).1.is_ok()
    }

    fn presenting(client: &ClientConfig, key: &ClusterKey) -> TlsConnector {
        let (chain, key) = key.parts();
        let key = tls_provider().key_provider.load_private_key(key).expect("a valid key");
        let mut client = client.clone();
        client.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(CertifiedKey::new(chain, key)));
        Arc::new(client).into()
    }

    #[tokio::test]
    async fn a_certificate_is_useless_without_its_key() {
        let (client, server) = (key().connector().expect("valid"), key().acceptor().expect("valid"));
        assert!(connects(presenting(client.config(), &key()), server.clone()).await);
        let mismatched = ClusterKey { private_key: key().private_key, ..key() };
        assert!(!connects(presenting(client.config(), &mismatched), server).await);
    }

    #[tokio::test]
    async fn peer_and_cluster_certificates_do_not_pass_for_each_other() {
        let (directory, authority) =
            (tempfile::tempdir().expect("a directory"), Authority::generate(CLUSTER).expect("a CA"));
        let peer = key();
        for role in Role::ALL {
            let holder = ashlar_trust::Identity::new(CLUSTER, role, "host".parse().expect("a name"));
            let private = Key::generate().expect("a key");
            let certificate = authority.sign(&holder, private.public(), unix_now(), 3600).expect("signed").certificate;
            let member = ClusterKey { cluster: CLUSTER, certificate, private_key: private.to_der() };
            for (client, server) in [(&member, &peer), (&peer, &member)] {
                assert!(
                    !connects(client.connector().expect("valid"), server.acceptor().expect("valid")).await,
                    "{role}"
                );
            }

            let daemon = authority.issue(&holder, 3600, &directory.path().join(role.word())).expect("issued");
            let (client, server) = (daemon.client_config(role), daemon.node_server_config(None));
            assert!(connects(client.clone().into(), server.clone().into()).await, "{role}");
            assert!(!connects(presenting(&client, &peer), server.into()).await, "{role}");
            assert!(!connects(client.into(), peer.acceptor().expect("valid")).await, "{role}");
        }
    }
}
