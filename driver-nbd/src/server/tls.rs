//! TLS 1.2 and 1.3 after `NBD_OPT_STARTTLS`, and the names in a client's certificate.
//!
//! Handshakes are computed on a thread of their own. Anybody can have a key exchanged and a signature made by sending a recorded ClientHello, and
//! guests' requests must not wait for that.

use super::export::Peer;
use super::link::{Link, LinkWriter};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{NoServerSessionStorage, VerifierBuilderError, WebPkiClientVerifier};
use rustls::version::{TLS12, TLS13};
use rustls::{RootCertStore, ServerConfig};
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::io::{AsyncWrite, WriteHalf};
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use x509_cert::der::oid::db::rfc4519::COMMON_NAME;
use x509_cert::der::{AnyRef, Tag, Tagged};
use x509_cert::name::Name;

#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("cannot read {what} from {}", path.display())]
    Read { what: &'static str, path: PathBuf, source: pem::Error },
    #[error("cannot use {} for TLS", path.display())]
    Unusable { path: PathBuf, source: rustls::Error },
    #[error("cannot use {} to verify client certificates", path.display())]
    Authority { path: PathBuf, source: VerifierBuilderError },
    #[error("cannot start the thread for TLS handshakes")]
    Thread(#[source] io::Error),
}

/// What a listener proves, and has its clients prove.
#[derive(Clone, Debug)]
pub struct TlsServer {
    config: Arc<ServerConfig>,
    certificate: Arc<[u8]>,
    thread: Arc<HandshakeThread>,
}

/// It has no reactor: sockets stay with the runtime that accepted them.
#[derive(Debug)]
struct HandshakeThread {
    runtime: Handle,
    /// Dropped, it ends the thread.
    _alive: oneshot::Sender<()>,
}

impl HandshakeThread {
    fn start() -> io::Result<HandshakeThread> {
        let (runtime, (_alive, ended)) = (Builder::new_current_thread().build()?, oneshot::channel());
        let thread = HandshakeThread { runtime: runtime.handle().clone(), _alive };
        std::thread::Builder::new().name("nbd-handshakes".to_owned()).spawn(move || runtime.block_on(ended))?;
        Ok(thread)
    }
}

impl TlsServer {
    /// Of PEM files. With `client_authority`, each client needs a certificate that one of those in it has signed.
    pub fn load(
        provider: Arc<CryptoProvider>,
        certificate: &Path,
        key: &Path,
        client_authority: Option<&Path>,
    ) -> Result<TlsServer, TlsError> {
        let unusable = |path: &Path, source| TlsError::Unusable { path: path.to_owned(), source };
        let verifier = match client_authority {
            None => WebPkiClientVerifier::no_client_auth(),
            Some(path) => {
                let mut roots = RootCertStore::empty();
                certificates(path)?.into_iter().try_for_each(|root| roots.add(root)).map_err(|e| unusable(path, e))?;
                let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider.clone()).build();
                verifier.map_err(|source| TlsError::Authority { path: path.to_owned(), source })?
            }
        };
        let chain = certificates(certificate)?;
        let certificate = chain.first().map(|own| own.to_vec()).unwrap_or_default();
        let unread = |source| TlsError::Read { what: "a private key", path: key.to_owned(), source };
        let secret = PrivateKeyDer::from_pem_file(key).map_err(unread)?;
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13, &TLS12])
            .and_then(|builder| builder.with_client_cert_verifier(verifier).with_single_cert(chain, secret))
            .map_err(|source| unusable(key, source))?;
        // No session is resumed, so that each connection proves a certificate that is valid now.
        config.send_tls13_tickets = 0;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        TlsServer::of_config(Arc::new(config), &certificate)
    }

    /// For a server whose configuration is made elsewhere. `certificate` is its own, in DER.
    pub fn of_config(config: Arc<ServerConfig>, certificate: &[u8]) -> Result<TlsServer, TlsError> {
        let thread = Arc::new(HandshakeThread::start().map_err(TlsError::Thread)?);
        Ok(TlsServer { config, certificate: certificate.into(), thread })
    }

    /// The server's own certificate, in DER.
    pub fn certificate(&self) -> &[u8] {
        &self.certificate
    }

    /// Returns when what handshakes have to compute by now is done.
    pub(super) async fn caught_up(&self) {
        // It fails only without the thread, which `self` keeps.
        let _ = self.thread.runtime.spawn(async {}).await;
    }

    pub(super) async fn accept(&self, link: Link) -> io::Result<Link> {
        let handshake = TlsAcceptor::from(self.config.clone()).accept(tokio::io::join(link.read, link.write));
        // In a set, so that it ends when the connection is given up.
        let mut running = JoinSet::new();
        running.spawn_on(handshake, &self.thread.runtime);
        let stream = running.join_next().await.expect("one was spawned")??;
        let names = stream.get_ref().1.peer_certificates().and_then(<[_]>::first).map(names).unwrap_or_default();
        let (read, write) = tokio::io::split(stream);
        Ok(Link {
            read: Box::new(read),
            write: Box::new(write),
            peer: Peer { tls: Some(names), ..link.peer },
            socket: link.socket,
        })
    }
}

impl<S: AsyncWrite + Send> LinkWriter for WriteHalf<S> {
    fn into_socket(self: Box<Self>) -> io::Result<OwnedFd> {
        Err(io::Error::new(io::ErrorKind::Unsupported, "a TLS session cannot be handed over to another process"))
    }
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let read = CertificateDer::pem_file_iter(path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let read = read.and_then(|all| if all.is_empty() { Err(pem::Error::NoItemsFound) } else { Ok(all) });
    read.map_err(|source| TlsError::Read { what: "certificates", path: path.to_owned(), source })
}

/// Its DNS names and its common name: certificates made by QEMU's and libvirt's guides have only the latter.
fn names(certificate: &CertificateDer<'_>) -> Vec<String> {
    let Ok(certificate) = webpki::EndEntityCert::try_from(certificate) else { return Vec::new() };
    let mut names: Vec<String> = certificate.valid_dns_names().map(str::to_owned).collect();
    // Only the subject is decoded, because x509-cert refuses some certificates that webpki accepts, such as those with
    // long serial numbers. A subject that is not understood gives no name.
    let subject = AnyRef::new(Tag::Sequence, certificate.subject()).and_then(|subject| subject.decode_as::<Name>());
    let common = subject.iter().flat_map(Name::iter).filter(|attribute| attribute.oid == COMMON_NAME);
    let texts =
        common.filter(|name| matches!(name.value.tag(), Tag::Utf8String | Tag::PrintableString | Tag::Ia5String));
    names.extend(texts.filter_map(|name| String::from_utf8(name.value.value().to_vec()).ok()));
    names
}

#[cfg(test)]
mod tests {
    use super::names;
    use rcgen::{CertificateParams, DnType, DnValue, KeyPair};

    #[test]
    fn the_common_name_is_read_in_each_string_type() {
        let key = KeyPair::generate().expect("a key");
        for common_name in [
            DnValue::Utf8String("guest".into()),
            DnValue::PrintableString("guest".try_into().expect("printable")),
            DnValue::Ia5String("guest".try_into().expect("ASCII")),
        ] {
            let mut params = CertificateParams::new(["guest.example".to_owned()]).expect("a DNS name");
            params.serial_number = Some(vec![1; 32].into());
            params.distinguished_name.push(DnType::OrganizationName, "other");
            params.distinguished_name.push(DnType::CommonName, common_name);
            assert_eq!(names(params.self_signed(&key).expect("signed").der()), ["guest.example", "guest"]);
        }
    }
}
