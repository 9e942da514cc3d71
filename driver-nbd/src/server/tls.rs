//! TLS 1.2 and 1.3 after `NBD_OPT_STARTTLS`, and the names in a client's certificate.

use super::export::Peer;
use super::link::{Link, Outlet};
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
use tokio_rustls::TlsAcceptor;

/// RFC 4519, 2.3.
const COMMON_NAME: [u64; 4] = [2, 5, 4, 3];

#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("cannot read {what} from {}", path.display())]
    Read { what: &'static str, path: PathBuf, source: pem::Error },
    #[error("{} is of no use for TLS", path.display())]
    Unusable { path: PathBuf, source: rustls::Error },
    #[error("clients can't be verified by {}", path.display())]
    Authority { path: PathBuf, source: VerifierBuilderError },
}

/// What a listener proves, and has its clients prove.
#[derive(Clone, Debug)]
pub struct TlsServer(Arc<ServerConfig>);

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
        let unread = |source| TlsError::Read { what: "a private key", path: key.to_owned(), source };
        let secret = PrivateKeyDer::from_pem_file(key).map_err(unread)?;
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13, &TLS12])
            .and_then(|builder| builder.with_client_cert_verifier(verifier).with_single_cert(chain, secret))
            .map_err(|source| unusable(key, source))?;
        // No session is resumed, so that each connection proves a certificate that is valid now.
        config.send_tls13_tickets = 0;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        Ok(TlsServer(Arc::new(config)))
    }

    pub(super) async fn accept(&self, link: Link) -> io::Result<Link> {
        let stream = TlsAcceptor::from(self.0.clone()).accept(tokio::io::join(link.read, link.write)).await?;
        let names = stream.get_ref().1.peer_certificates().and_then(<[_]>::first).map(names).unwrap_or_default();
        let (read, write) = tokio::io::split(stream);
        Ok(Link { read: Box::new(read), write: Box::new(write), peer: Peer { tls: Some(names), ..link.peer } })
    }
}

impl<S: AsyncWrite + Send> Outlet for WriteHalf<S> {
    fn into_socket(self: Box<Self>) -> io::Result<OwnedFd> {
        Err(io::Error::new(io::ErrorKind::Unsupported, "the keys of a TLS session stay in this process"))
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
    // RFC 5280, 4.1.2.4: sets of pairs. A subject that is not understood gives no name.
    let subject = yasna::construct_der(|out| out.write_sequence(|out| out.next().write_der(certificate.subject())));
    let pairs = yasna::parse_der(&subject, |subject| {
        subject.collect_sequence_of(|set| {
            set.collect_set_of(|pair| {
                pair.read_sequence(|pair| Ok((pair.next().read_oid()?, pair.next().read_tagged_der()?)))
            })
        })
    });
    let common = pairs.into_iter().flatten().flatten().filter(|(kind, _)| kind.components()[..] == COMMON_NAME);
    names.extend(common.filter_map(|(_, value)| value.as_str().map(str::to_owned)));
    names
}
