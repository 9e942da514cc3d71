//! The credentials of a process: one file with its key, its certificate and the CA's. While the CA is being
//! replaced, the certificate of the other trusted CA follows.
//! F1: each use looks whether the file has changed (one `stat`). A file that is no good is logged once, and the last good one stays in use.

use crate::replacement::{Phase, Replacement, Succession};
use crate::tls::{self, Verifier};
use crate::{Authority, Certificate, Distrust, Fingerprint, Identity, Issued, Key, Role, TrustError, pem_file};
use ashlar_types::ClusterId;
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, ServerConfig};
use std::fmt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

/// Cheap to clone.
#[derive(Clone)]
pub struct Credentials {
    path: Arc<Path>,
    seen: Arc<Mutex<(Stamp, Arc<Loaded>)>>,
}

/// Inode, length and time of the last change.
type Stamp = Option<(u64, u64, i64, i64)>;

struct Loaded {
    certificate: Certificate,
    /// The certificates of the trusted CAs, with the issuer first.
    trusted: Vec<Vec<u8>>,
    /// In the same order.
    authorities: Vec<Fingerprint>,
    key: Arc<CertifiedKey>,
    private_key: PrivatePkcs8KeyDer<'static>,
}

impl Credentials {
    /// One that has expired is loaded too: it may be renewed.
    pub fn load(path: &Path) -> Result<Credentials, TrustError> {
        let stamp = stamp(path);
        let loaded = Loaded::decode(path, &pem_file::read(path)?)?;
        Ok(Credentials { path: path.into(), seen: Arc::new(Mutex::new((stamp, Arc::new(loaded)))) })
    }

    /// Loads credentials, and renews them if they have expired and the CA's key is on this machine.
    pub fn load_renewed(path: &Path) -> Result<Credentials, TrustError> {
        let credentials = Credentials::load(path)?;
        if credentials.check_time(crate::unix_now()).is_err() {
            credentials.renew_locally()?;
        }
        Ok(credentials)
    }

    /// Loads the credentials that a daemon's configuration names, and checks their role and name. Without a `path`, a
    /// daemon that is started by hand beside a cluster of `ashlar up` gets its user's credentials for `mds`.
    pub fn of_daemon(
        mds: &[String],
        path: Option<&Path>,
        role: Role,
        name: Option<&str>,
    ) -> Result<Option<Credentials>, TrustError> {
        let Some(path) = path else {
            return crate::local::find(mds).as_deref().map(Credentials::load_renewed).transpose();
        };
        Credentials::load(path)?.check_holder(role, None, name)?;
        Credentials::load_renewed(path).map(Some)
    }

    /// Replaces the file, unless key, certificate and CA don't belong together.
    pub fn save(path: &Path, key: &Key, issued: &Issued) -> Result<Credentials, TrustError> {
        Credentials::save_trusting(path, key, issued, &[])
    }

    /// Like [`Credentials::save`], and also trusts the CAs with these certificates.
    pub fn save_trusting(
        path: &Path,
        key: &Key,
        issued: &Issued,
        others: &[Vec<u8>],
    ) -> Result<Credentials, TrustError> {
        let _lock = pem_file::lock(path)?;
        write(path, key.0.serialized_der(), &issued.certificate, &issued.authority, others)?;
        Credentials::load(path)
    }

    /// Replaces the key and certificate, and keeps the trusted CAs. Returns false and changes nothing unless `issuer`
    /// signed the present certificate, so that a late renewal cannot undo a CA replacement.
    pub fn replace_certificate(&self, issuer: Fingerprint, key: &Key, issued: &Issued) -> Result<bool, TrustError> {
        let _lock = pem_file::lock(&self.path)?;
        let present = self.current();
        if present.authorities[0] != issuer {
            return Ok(false);
        }
        write(&self.path, key.0.serialized_der(), &issued.certificate, &issued.authority, &present.trusted)
            .map(|()| true)
    }

    /// Takes the steps of a replacement that need no other host, up to its current phase. Returns false if the file
    /// still needs a certificate from the new CA. A CA that has been removed is never trusted again.
    pub fn follow(&self, replacement: &Replacement) -> Result<bool, TrustError> {
        let (Succession { old, new, .. }, phase) = (&replacement.certificates, replacement.phase);
        if phase >= Phase::Reissue && self.authority() == replacement.old_ca() {
            self.set_trusted(&[old.clone(), new.clone()])?;
            let Some(authority) = Authority::find(&self.path, replacement.new_ca())? else { return Ok(false) };
            self.reissue(replacement.old_ca(), &authority)?;
        }
        match phase {
            Phase::Trust => self.set_trusted(&[old.clone(), new.clone()])?,
            Phase::Reissue => {}
            Phase::Distrust | Phase::Finished => self.set_trusted(std::slice::from_ref(new))?,
        }
        Ok(true)
    }

    /// Does nothing unless the first of `trusted` is the issuer.
    fn set_trusted(&self, trusted: &[Vec<u8>]) -> Result<(), TrustError> {
        let _lock = pem_file::lock(&self.path)?;
        let present = self.current();
        if present.trusted == trusted || present.trusted.first() != trusted.first() {
            return Ok(());
        }
        write(&self.path, present.private_key.secret_pkcs8_der(), &present.key.cert[0], &present.trusted[0], trusted)
    }

    fn reissue(&self, issuer: Fingerprint, authority: &Authority) -> Result<bool, TrustError> {
        let (key, present) = (Key::generate()?, self.certificate());
        let issued = authority.sign(&present.identity, key.public(), crate::unix_now(), present.lifetime())?;
        self.replace_certificate(issuer, &key, &issued)
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn certificate(&self) -> Certificate {
        self.current().certificate.clone()
    }

    pub fn identity(&self) -> Identity {
        self.certificate().identity
    }

    /// Of the CA's certificate.
    pub fn authority(&self) -> Fingerprint {
        self.current().authorities[0]
    }

    /// Returns the certificates of the trusted CAs in DER, with the issuer first.
    pub fn trusted(&self) -> Vec<Vec<u8>> {
        self.current().trusted.clone()
    }

    /// Whether this CA was trusted at the last use of the file. It makes no system call, so it suits every request.
    pub fn trusts(&self, authority: Fingerprint) -> bool {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner).1.authorities.contains(&authority)
    }

    /// Returns the trusted CA that signed the peer's certificate. The chain alone does not tell, since the peer chose it.
    pub fn issuer_of_peer(&self, connection: &rustls::CommonState) -> Option<Fingerprint> {
        let (loaded, (own, rest)) = (self.current(), connection.peer_certificates()?.split_first()?);
        let issued_at = Certificate::parse(own).ok()?.issued_at;
        loaded.authorities.iter().copied().find(|authority| {
            Verifier { authorities: vec![*authority], ..loaded.verifier() }.verify_chain(own, rest, issued_at).is_ok()
        })
    }

    /// Whether they fit a daemon's configuration, as far as that names a cluster and a host.
    pub fn check_holder(&self, role: Role, cluster: Option<ClusterId>, name: Option<&str>) -> Result<(), TrustError> {
        let holder = self.identity();
        let distrust = match (cluster, name) {
            (Some(expected), _) if expected != holder.cluster => {
                Distrust::ForeignCluster { found: holder.cluster, expected }
            }
            _ if role != holder.role => Distrust::WrongRole { holder, expected: role },
            (_, Some(name)) if name != holder.name.as_str() => Distrust::WrongName { holder, expected: name.into() },
            _ => return Ok(()),
        };
        Err(unfit(&self.path, distrust))
    }

    pub fn check_time(&self, now: u64) -> Result<(), TrustError> {
        self.current().certificate.check_time(now).map_err(|distrust| unfit(&self.path, distrust))
    }

    /// For one new connection to a server of this role, named [`server_name`](crate::server_name). TLS 1.3 only.
    pub fn client_config(&self, server: Role) -> Arc<ClientConfig> {
        let loaded = self.current();
        tls::client(Verifier { role: Some(server), ..loaded.verifier() }, Some(loaded.key.clone()))
    }

    /// For one new connection from anybody of this cluster; [`Certificate::of_peer`] tells who it is. It sends no session tickets.
    pub fn server_config(&self) -> Arc<ServerConfig> {
        let loaded = self.current();
        tls::server(loaded.verifier(), loaded.key.clone())
    }

    /// The same for a metadata node, where a client may show no certificate at all, as a host does that joins. While the
    /// node has the new CA's certificate and still trusts the old CA, it also sends the cross-certificate.
    pub fn node_server_config(&self, replacement: Option<&Succession>) -> Arc<ServerConfig> {
        let loaded = self.current();
        let mut key = loaded.key.clone();
        if let (Some(Succession { old, new, cross }), [issuer, other]) = (replacement, &loaded.trusted[..])
            && (issuer, other) == (new, old)
        {
            Arc::make_mut(&mut key).cert.extend([cross.clone().into(), old.clone().into()]);
        }
        tls::server(Verifier { is_mandatory: false, ..loaded.verifier() }, key)
    }

    /// A new key and certificate without asking anybody, if the key of their CA lies beside the file. Says whether it does.
    pub fn renew_locally(&self) -> Result<bool, TrustError> {
        let issuer = self.authority();
        Authority::find(&self.path, issuer)?.map_or(Ok(false), |authority| self.reissue(issuer, &authority))
    }

    /// F1.
    fn current(&self) -> Arc<Loaded> {
        // Neither half is ever left half changed.
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        let stamp = stamp(&self.path);
        if std::mem::replace(&mut seen.0, stamp) != stamp {
            match pem_file::read(&self.path).and_then(|text| Loaded::decode(&self.path, &text)) {
                Ok(loaded) => seen.1 = Arc::new(loaded),
                Err(error) => tracing::warn!(%error, "cannot reload the credentials; the previous ones stay in use"),
            }
        }
        seen.1.clone()
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("path", &self.path).finish_non_exhaustive()
    }
}

impl Loaded {
    fn decode(path: &Path, text: &[u8]) -> Result<Loaded, TrustError> {
        let (key, chain) = pem_file::decode(path, text, 2)?;
        let private_key = key.clone_key();
        let certificate = Certificate::parse(&chain[0]).map_err(|distrust| unfit(path, distrust))?;
        let key = CertifiedKey::from_der(chain[..2].to_vec(), key.into(), &tls::PROVIDER);
        let key = key.map_err(|_| TrustError::Damaged { path: path.into(), lacks: "the key of its certificate" })?;
        let trusted: Vec<Vec<u8>> = chain[1..].iter().map(|der| der.to_vec()).collect();
        let authorities = trusted.iter().map(|der| Fingerprint::of(der)).collect();
        let loaded = Loaded { certificate, trusted, authorities, key: Arc::new(key), private_key };
        let verified = loaded.verifier().verify(&chain[0], &chain[1..2], loaded.certificate.expires_at);
        verified.map_err(|distrust| unfit(path, distrust))?;
        Ok(loaded)
    }

    fn verifier(&self) -> Verifier {
        Verifier {
            cluster: self.certificate.identity.cluster,
            authorities: self.authorities.clone(),
            role: None,
            is_mandatory: true,
        }
    }
}

/// Replaces the file, unless the key, the certificate and its issuer do not belong together.
fn write(path: &Path, key: &[u8], certificate: &[u8], issuer: &[u8], trusted: &[Vec<u8>]) -> Result<(), TrustError> {
    let others = trusted.iter().map(Vec::as_slice).filter(|other| *other != issuer);
    let text = pem_file::encode(key, &[certificate, issuer].into_iter().chain(others).collect::<Vec<_>>());
    Loaded::decode(path, &text)?;
    pem_file::write(path, &text)
}

fn stamp(path: &Path) -> Stamp {
    path.metadata().ok().map(|file| (file.ino(), file.len(), file.ctime(), file.ctime_nsec()))
}

fn unfit(path: &Path, distrust: Distrust) -> TrustError {
    TrustError::Unfit { path: PathBuf::from(path), source: Box::new(distrust) }
}
