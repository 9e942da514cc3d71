//! The master key of the instance, and randomness for what it seals.

use super::Service;
use crate::core::Fault;
use crate::core::secret::seal::{MasterKey, Sealer};
use crate::core::secret::{self, Content};
use ashlar_types::nvme;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::rand::{SecureRandom, SystemRandom};

impl Service {
    /// `None`: this instance is no key manager.
    pub fn master_key(&self) -> Option<&MasterKey> {
        self.master_key.get()
    }

    /// For an instance that was built without its key. One that has a key keeps it.
    pub fn provide_master_key(&self, key: MasterKey) {
        let _ = self.master_key.set(key);
    }

    /// The name of the master key that has sealed the cluster's secrets, where this instance hasn't got it.
    pub async fn missing_master_key(&self) -> Result<Option<String>, Fault> {
        let own = self.master_key().map(MasterKey::name);
        self.read(|state| secret::name_of_master(state).filter(|name| Some(*name) != own).map(str::to_owned)).await
    }

    /// For one change.
    pub(super) fn sealer(&self) -> Result<Option<Sealer<'_>>, Fault> {
        let Some(master) = self.master_key() else { return Ok(None) };
        let mut random = [0; 32];
        fill(&mut random)?;
        Ok(Some(Sealer::new(master, &random)))
    }
}

/// For keys that somebody orders.
pub fn random_key(bytes: usize) -> Result<Content, Fault> {
    let mut key = vec![0; bytes];
    fill(&mut key)?;
    Ok(Content(key))
}

/// For CHAP: 96 bits, as RFC 7143, 9.2.1 asks, in 16 characters, of which some initiators take no more.
pub fn random_secret() -> Result<String, Fault> {
    let mut random = [0; 12];
    fill(&mut random)?;
    Ok(URL_SAFE_NO_PAD.encode(random))
}

pub fn random_dhchap_key() -> Result<nvme::Key, Fault> {
    let mut random = [0; 32];
    fill(&mut random)?;
    Ok(nvme::Key::new(nvme::KeyKind::DhChap, random))
}

/// Returns 95 random bits in 16 characters, the longest key that Horizon's form accepts. They are letters and digits,
/// because command-line clients would take a leading `-` for an option.
pub fn random_transfer_key() -> Result<String, Fault> {
    const DIGITS: &[u8] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    let mut random = [0; 16];
    fill(&mut random)?;
    let (number, base) = (u128::from_le_bytes(random), DIGITS.len() as u128);
    Ok((0..16).map(|place| char::from(DIGITS[(number / base.pow(place) % base) as usize])).collect())
}

fn fill(bytes: &mut [u8]) -> Result<(), Fault> {
    let filled = SystemRandom::new().fill(bytes);
    filled.map_err(|_| Fault::unavailable("The system's random number generator is unavailable. Try again."))
}
