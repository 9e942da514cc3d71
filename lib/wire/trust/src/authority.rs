//! The cluster's certificate authority. Its key lies beside the credentials of each metadata node, and nowhere else.

mod successor;

use crate::certificate::BACKDATED;
use crate::{Credentials, Fingerprint, HttpsNames, Identity, TrustError, pem_file, unix_now};
use ashlar_types::ClusterId;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SanType, SignatureAlgorithm, date_time_ymd,
};
use rustls::pki_types::PrivateKeyDer;
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Seconds.
pub const LIFETIME_DEFAULT: u64 = 90 * 24 * 60 * 60;
/// The last second of the year 9999, where X.509's calendar ends.
const TIME_MAX: u64 = 253_402_300_799;

/// A private key (ECDSA, P-256). It is made where it is used; only its public half travels.
pub struct Key(pub(crate) KeyPair);

impl Key {
    pub fn generate() -> Result<Key, TrustError> {
        Ok(Key(KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?))
    }

    pub fn from_der(der: &[u8]) -> Result<Key, TrustError> {
        Ok(Key(KeyPair::from_pkcs8_der_and_sign_algo(&der.into(), &PKCS_ECDSA_P256_SHA256)?))
    }

    /// The private key in PKCS #8.
    pub fn to_der(&self) -> Vec<u8> {
        self.0.serialized_der().to_vec()
    }

    pub fn public(&self) -> &[u8] {
        self.0.public_key_raw()
    }

    /// Returns the private key in the form that rustls takes.
    pub fn into_der(self) -> PrivateKeyDer<'static> {
        PrivateKeyDer::Pkcs8(self.0.serialize_der().into())
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Key").finish_non_exhaustive()
    }
}

struct PublicKey<'a>(&'a [u8]);

impl PublicKeyData for PublicKey<'_> {
    fn der_bytes(&self) -> &[u8] {
        self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

/// A certificate and that of its CA, in DER.
#[derive(Clone, Debug)]
pub struct Issued {
    pub certificate: Vec<u8>,
    pub authority: Vec<u8>,
}

#[derive(Debug)]
pub struct Authority {
    key: Key,
    certificate: Vec<u8>,
}

impl Authority {
    pub fn generate(cluster: ClusterId) -> Result<Authority, TrustError> {
        let key = Key::generate()?;
        let certificate = own_params(cluster).self_signed(&key.0)?.der().to_vec();
        Ok(Authority { key, certificate })
    }

    /// Where it is kept, if the holder of these credentials has it.
    pub fn path_beside(credentials: &Path) -> PathBuf {
        credentials.with_file_name("authority.pem")
    }

    pub fn load(path: &Path) -> Result<Authority, TrustError> {
        Authority::from_pem(path, &pem_file::read(path)?)
    }

    /// `path` is only named in errors.
    pub fn from_pem(path: &Path, text: &[u8]) -> Result<Authority, TrustError> {
        let (key, certificates) = pem_file::decode(path, text, 1)?;
        let key = KeyPair::from_pkcs8_der_and_sign_algo(&key, &PKCS_ECDSA_P256_SHA256);
        let key = key.map_err(|_| TrustError::Damaged { path: path.to_owned(), lacks: "a P-256 key" })?;
        Ok(Authority { key: Key(key), certificate: certificates[0].to_vec() })
    }

    pub fn fingerprint(&self) -> Fingerprint {
        Fingerprint::of(&self.certificate)
    }

    /// With the private key.
    pub fn to_pem(&self) -> Vec<u8> {
        pem_file::encode(self.key.0.serialized_der(), &[&self.certificate])
    }

    pub fn save(&self, path: &Path) -> Result<(), TrustError> {
        pem_file::write(path, &self.to_pem())
    }

    /// Writes a file of credentials with a new key, good for `lifetime` seconds from now.
    pub fn issue(&self, identity: &Identity, lifetime: u64, path: &Path) -> Result<Credentials, TrustError> {
        let key = Key::generate()?;
        Credentials::save(path, &key, &self.sign(identity, key.public(), unix_now(), lifetime)?)
    }

    /// Like [`Authority::issue`], with the lifetime and the trusted CAs of `model`.
    pub fn issue_like(&self, model: &Credentials, identity: &Identity, path: &Path) -> Result<Credentials, TrustError> {
        let key = Key::generate()?;
        let issued = self.sign(identity, key.public(), unix_now(), model.certificate().lifetime())?;
        Credentials::save_trusting(path, &key, &issued, &model.trusted())
    }

    pub fn sign(&self, identity: &Identity, public_key: &[u8], now: u64, lifetime: u64) -> Result<Issued, TrustError> {
        let mut params = named(identity.to_string());
        params.subject_alt_names = vec![SanType::URI(identity.to_uri().try_into()?)];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        self.sign_leaf(identity.cluster, params, public_key, now, lifetime)
    }

    /// Signs an HTTPS server certificate. It grants no role: it has neither an identity nor the client authentication
    /// usage, and the daemons require both of every peer.
    pub fn sign_https(
        &self,
        cluster: ClusterId,
        names: &HttpsNames,
        public_key: &[u8],
        now: u64,
        lifetime: u64,
    ) -> Result<Issued, TrustError> {
        let mut params = named("Ashlar volume API".to_owned());
        params.subject_alt_names = CertificateParams::new(names.to_vec())?.subject_alt_names;
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        self.sign_leaf(cluster, params, public_key, now, lifetime)
    }

    fn sign_leaf(
        &self,
        cluster: ClusterId,
        mut params: CertificateParams,
        public_key: &[u8],
        now: u64,
        lifetime: u64,
    ) -> Result<Issued, TrustError> {
        // SEC 1, 2.3.3.
        if public_key.len() != 65 || public_key[0] != 4 {
            return Err(TrustError::PublicKey);
        }
        let at = |seconds: u64| date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds.min(TIME_MAX));
        params.not_before = at(now.saturating_sub(BACKDATED));
        params.not_after = at(now.saturating_add(lifetime));
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.use_authority_key_identifier_extension = true;
        let issuer = Issuer::new(own_params(cluster), &self.key.0);
        let certificate = params.signed_by(&PublicKey(public_key), &issuer)?.der().to_vec();
        Ok(Issued { certificate, authority: self.certificate.clone() })
    }
}

/// It doesn't expire: a date on which a whole cluster stops would protect nothing.
fn own_params(cluster: ClusterId) -> CertificateParams {
    let mut params = named(format!("Ashlar cluster {cluster}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params
}

fn named(name: String) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params
}
