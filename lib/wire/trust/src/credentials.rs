//! The credentials of a process: one file with its key, its certificate and the CA's.
//! F1: each use looks whether the file has changed (one `stat`). A file that is no good is logged once, and the last good one stays in use.

use crate::tls::{self, Verifier};
use crate::{Authority, Certificate, Distrust, Fingerprint, Identity, Issued, Key, Role, TrustError, pem_file};
use ashlar_types::ClusterId;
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
    authority: Fingerprint,
    key: Arc<CertifiedKey>,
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
        let text = pem_file::encode(key.0.serialized_der(), &[&issued.certificate, &issued.authority]);
        Loaded::decode(path, &text)?;
        pem_file::write(path, &text)?;
        Credentials::load(path)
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
        self.current().authority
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

    /// The same, but a client may show no certificate at all, as a host does that joins.
    pub fn open_server_config(&self) -> Arc<ServerConfig> {
        let loaded = self.current();
        tls::server(Verifier { is_mandatory: false, ..loaded.verifier() }, loaded.key.clone())
    }

    /// A new key and certificate without asking anybody, if the key of their CA lies beside the file. Says whether it does.
    pub fn renew_locally(&self) -> Result<bool, TrustError> {
        let authority = Authority::path_beside(&self.path);
        if !authority.exists() {
            return Ok(false);
        }
        let certificate = self.certificate();
        let authority = Authority::load(&authority)?;
        if authority.fingerprint() != self.authority() {
            return Ok(false);
        }
        authority.issue(&certificate.identity, certificate.lifetime(), &self.path)?;
        Ok(true)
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
        let (key, chain) = pem_file::decode::<2>(path, text)?;
        let certificate = Certificate::parse(&chain[0]).map_err(|distrust| unfit(path, distrust))?;
        let key = CertifiedKey::from_der(chain.to_vec(), key.into(), &tls::PROVIDER);
        let key = key.map_err(|_| TrustError::Damaged { path: path.into(), lacks: "the key of its certificate" })?;
        let loaded = Loaded { certificate, authority: Fingerprint::of(&chain[1]), key: Arc::new(key) };
        let verified = loaded.verifier().verify(&chain[0], &chain[1..], loaded.certificate.expires_at);
        verified.map_err(|distrust| unfit(path, distrust))?;
        Ok(loaded)
    }

    fn verifier(&self) -> Verifier {
        Verifier {
            cluster: self.certificate.identity.cluster,
            authority: self.authority,
            role: None,
            is_mandatory: true,
        }
    }
}

fn stamp(path: &Path) -> Stamp {
    path.metadata().ok().map(|file| (file.ino(), file.len(), file.ctime(), file.ctime_nsec()))
}

fn unfit(path: &Path, distrust: Distrust) -> TrustError {
    TrustError::Unfit { path: PathBuf::from(path), source: Box::new(distrust) }
}
