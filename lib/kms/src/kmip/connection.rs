//! Exchanges KMIP messages over TLS with a client certificate.

use crate::error::{excerpt, is_version_1, untrusted};
use crate::{KmsError, blocking};
use ashlar_http_client::https::{self, pem};
use ashlar_types::encryption::{KeyStore, KmipStore};
use kmip_protocol::types::request::{self, RequestPayload};
use kmip_protocol::types::response::{self, ResponsePayload, ResultReason, ResultStatus};
use rustls::pki_types::ServerName;
use rustls::{AlertDescription, ClientConfig};
use std::io;
use std::path::Path;
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// The tag and type with which every response begins. Its length follows.
const RESPONSE_TAG: [u8; 4] = [0x42, 0x00, 0x7b, 0x01];
const RESPONSE_BYTES_MAX: usize = 1 << 20;
const REMEDY: &str = "check that the client certificate is valid, and that the server knows it and grants it this";

pub(super) struct Connection {
    /// The server's description in errors.
    pub server: String,
    stream: TlsStream<TcpStream>,
}

impl Connection {
    pub async fn open(store: &KmipStore) -> Result<Connection, KmsError> {
        let invalid = KmsError::InvalidSetting { setting: "the KMIP server's address", rule: "use the form HOST:PORT" };
        let host = host(&store.address).ok_or(invalid)?;
        let files = store.clone();
        let connector = TlsConnector::from(Arc::new(blocking(move || tls_config(&files)).await?));
        let server = KeyStore::Kmip(store.clone()).to_string();
        let connect = async {
            let stream = TcpStream::connect(&store.address).await?;
            stream.set_nodelay(true)?;
            connector.connect(host, stream).await
        };
        let stream = connect.await.map_err(|error| transport_error(&server, &error))?;
        Ok(Connection { server, stream })
    }

    /// Returns `None` if the object does not exist. `action` describes the request in errors.
    pub async fn call(
        &mut self,
        action: &'static str,
        request: RequestPayload,
    ) -> Result<Option<ResponsePayload>, KmsError> {
        let operation = request.operation();
        let request = request::to_vec(request, None).map_err(|error| self.failure(action, error))?;
        let response = self.exchange(&request).await.map_err(|error| transport_error(&self.server, &error))?;
        let response =
            response::from_slice(&response).map_err(|_| self.failure(action, "its response is not understood"))?;
        let item = response.batch_items.into_iter().next().ok_or_else(|| self.unexpected(action))?;
        let message = excerpt(&item.result_message.unwrap_or_default());
        match (item.result_status, item.result_reason) {
            (ResultStatus::Success, _) => item.payload.map(Some).ok_or_else(|| self.unexpected(action)),
            (_, Some(ResultReason::ItemNotFound)) => Ok(None),
            (_, Some(ResultReason::PermissionDenied | ResultReason::AuthenticationNotSuccessful)) => {
                let operation = format!("{operation} ({message})");
                Err(KmsError::Denied { store: self.server.clone(), operation, remedy: REMEDY })
            }
            (_, Some(reason)) => Err(self.failure(action, format!("{reason} ({message})"))),
            (status, None) => Err(self.failure(action, format!("{status} ({message})"))),
        }
    }

    pub fn unexpected(&self, action: &'static str) -> KmsError {
        self.failure(action, "its response does not fit the request")
    }

    pub fn failure(&self, action: &'static str, cause: impl ToString) -> KmsError {
        KmsError::Failed { store: self.server.clone(), action, cause: cause.to_string() }
    }

    async fn exchange(&mut self, request: &[u8]) -> io::Result<Vec<u8>> {
        self.stream.write_all(request).await?;
        self.stream.flush().await?;
        let mut header = [0; 8];
        self.stream.read_exact(&mut header).await?;
        let [tag @ .., a, b, c, d] = header;
        let length = u32::from_be_bytes([a, b, c, d]) as usize;
        if tag != RESPONSE_TAG || length > RESPONSE_BYTES_MAX {
            return Err(io::Error::other("the response is not KMIP, or is larger than 1 MiB"));
        }
        let mut response = header.to_vec();
        response.resize(header.len() + length, 0);
        self.stream.read_exact(&mut response[header.len()..]).await?;
        Ok(response)
    }
}

fn host(address: &str) -> Option<ServerName<'static>> {
    let (host, _) = address.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok())?;
    ServerName::try_from(host.trim_start_matches('[').trim_end_matches(']').to_owned()).ok()
}

fn tls_config(store: &KmipStore) -> Result<ClientConfig, KmsError> {
    fn unusable<E: ToString>(what: &'static str, path: &Path) -> impl FnOnce(E) -> KmsError {
        move |cause| KmsError::Credentials { what, path: path.to_owned(), cause: cause.to_string() }
    }
    let roots = pem::authorities(&store.ca_file).map_err(unusable("CA file", &store.ca_file))?;
    let chain = pem::certificates(&store.certificate_file);
    let chain = chain.map_err(unusable("client certificate", &store.certificate_file))?;
    let key = pem::private_key(&store.key_file).map_err(unusable("client key", &store.key_file))?;
    ClientConfig::builder_with_provider(Arc::new(https::provider()))
        .with_safe_default_protocol_versions()
        .and_then(|builder| builder.with_root_certificates(roots).with_client_auth_cert(chain, key))
        .map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => "it does not belong to the client key".to_owned(),
            rustls::Error::InvalidCertificate(cause) if is_version_1(&cause) => {
                "it is not X.509 version 3; issue it again with an extension such as extendedKeyUsage=clientAuth"
                    .to_owned()
            }
            error => error.to_string(),
        })
        .map_err(unusable("client certificate", &store.certificate_file))
}

fn transport_error(server: &str, error: &io::Error) -> KmsError {
    use AlertDescription::*;
    let store = server.to_owned();
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(cause)) => untrusted(store, cause),
        Some(rustls::Error::AlertReceived(HandshakeFailure | InsufficientSecurity)) => KmsError::Handshake { store },
        Some(rustls::Error::AlertReceived(
            alert @ (AccessDenied
            | BadCertificate
            | CertificateExpired
            | CertificateRequired
            | CertificateRevoked
            | CertificateUnknown
            | DecryptError
            | UnknownCA
            | UnsupportedCertificate),
        )) => KmsError::Denied { store, operation: format!("the TLS handshake ({alert:?})"), remedy: REMEDY },
        _ if error.kind() == io::ErrorKind::UnexpectedEof => {
            KmsError::Unreachable { store, cause: "it closed the connection".to_owned() }
        }
        _ => KmsError::Unreachable { store, cause: error.to_string() },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
    use rustls::RootCertStore;
    use rustls::client::WebPkiServerVerifier;
    use rustls::client::danger::ServerCertVerifier;
    use rustls::pki_types::UnixTime;

    fn message(error: rustls::Error) -> String {
        transport_error("the server", &io::Error::other(error)).to_string()
    }

    #[test]
    fn a_server_that_presents_a_ca_certificate_is_told_the_cure() {
        let mut params = CertificateParams::new(["kms".to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(certificate.der().clone()).unwrap();
        let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::new(https::provider()));
        let (verifier, name) = (verifier.build().unwrap(), host("kms:5696").unwrap());
        let error = verifier.verify_server_cert(certificate.der(), &[], &name, &[], UnixTime::now()).unwrap_err();
        assert!(message(error).contains("CA:FALSE"));
    }

    #[test]
    fn a_refused_handshake_is_not_taken_for_an_unreachable_server() {
        assert!(message(rustls::Error::AlertReceived(AlertDescription::HandshakeFailure)).contains("ECDSA"));
    }
}
