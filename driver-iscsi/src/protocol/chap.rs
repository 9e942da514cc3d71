//! CHAP (12.1.3, RFC 1994): who logs in proves that it knows a secret, and may ask the target for the same.
//! C1: no answer is ever computed from a challenge that we have given ("Responders MUST check for this condition").
//! C2: how long a comparison takes tells nothing of what was compared.

use super::text;
use md5::{Digest, Md5};
use sha2::Sha256;
use sha3::Sha3_256;
use std::fmt;

/// A name and the secret that proves it.
#[derive(Clone, PartialEq, Eq)]
pub struct Credentials {
    pub name: String,
    pub secret: Vec<u8>,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("name", &self.name).finish_non_exhaustive()
    }
}

/// What a login needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chap {
    initiator: Credentials,
    target: Option<Credentials>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("CHAP secrets of the two directions must differ")]
pub struct SameSecret;

impl Chap {
    /// `target`: with what we prove ourselves, if the initiator asks. One secret for both would let anybody have his challenges answered by ourselves
    /// (9.2.1).
    pub fn new(initiator: Credentials, target: Option<Credentials>) -> Result<Chap, SameSecret> {
        match &target {
            Some(target) if target.secret == initiator.secret => Err(SameSecret),
            _ => Ok(Chap { initiator, target }),
        }
    }

    pub(super) fn initiator(&self) -> &Credentials {
        &self.initiator
    }
}

/// `CHAP_A`, as registered with IANA.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Algorithm {
    Md5 = 5,
    Sha256 = 7,
    Sha3_256 = 8,
}

impl Algorithm {
    /// The first of the initiator's list that may be used.
    pub fn choose(list: &str, md5_is_allowed: bool) -> Option<Algorithm> {
        list.split(',').find_map(|number| match text::number(number)? {
            5 if md5_is_allowed => Some(Algorithm::Md5),
            7 => Some(Algorithm::Sha256),
            8 => Some(Algorithm::Sha3_256),
            _ => None,
        })
    }

    /// What proves that `secret` is known.
    pub fn response(self, id: u8, secret: &[u8], challenge: &[u8]) -> Vec<u8> {
        fn hash<D: Digest>(parts: [&[u8]; 3]) -> Vec<u8> {
            let mut hasher = D::new();
            parts.iter().for_each(|part| hasher.update(part));
            hasher.finalize().to_vec()
        }
        let parts = [&[id][..], secret, challenge];
        match self {
            Algorithm::Md5 => hash::<Md5>(parts),
            Algorithm::Sha256 => hash::<Sha256>(parts),
            Algorithm::Sha3_256 => hash::<Sha3_256>(parts),
        }
    }
}

/// From randomness; of one login.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Challenge {
    pub id: u8,
    pub bytes: [u8; 32],
}

/// "the maximum length of [..] CHAP_C and CHAP_R is 1024 bytes"
const CHALLENGE_BYTES_MAX: usize = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChapError {
    #[error("the initiator offered no acceptable authentication method")]
    NoMethod,
    #[error("this target uses no authentication, and the initiator does not offer AuthMethod=None")]
    NothingToProve,
    #[error("the initiator's name or secret is wrong")]
    Wrong,
    #[error("a CHAP key is missing or malformed")]
    Malformed,
    #[error("the initiator reflected the target's CHAP challenge")]
    Reflected,
    #[error("the initiator requires mutual CHAP, which is not configured for this target")]
    NoTargetSecret,
}

/// The initiator's `CHAP_N`, `CHAP_R`, and `CHAP_I`, `CHAP_C` if it wants a proof too. Gives `CHAP_N` and `CHAP_R` of that.
pub fn verify(
    chap: &Chap,
    algorithm: Algorithm,
    challenge: &Challenge,
    find: impl Fn(&str) -> Option<String>,
) -> Result<Option<(String, String)>, ChapError> {
    let name = find("CHAP_N").ok_or(ChapError::Malformed)?;
    let response = find("CHAP_R").and_then(|response| text::binary(&response)).ok_or(ChapError::Malformed)?;
    let expected = algorithm.response(challenge.id, &chap.initiator.secret, &challenge.bytes);
    // Both are looked at in any case (C2).
    let is_name = is_same(name.as_bytes(), chap.initiator.name.as_bytes());
    if !(is_same(&response, &expected) & is_name) {
        return Err(ChapError::Wrong);
    }
    let (id, theirs) = match (find("CHAP_I"), find("CHAP_C")) {
        (None, None) => return Ok(None),
        (Some(id), Some(theirs)) => (id, theirs),
        _ => return Err(ChapError::Malformed),
    };
    let id = text::number(&id).and_then(|id| u8::try_from(id).ok()).ok_or(ChapError::Malformed)?;
    let theirs = text::binary(&theirs).filter(|theirs| (1..=CHALLENGE_BYTES_MAX).contains(&theirs.len()));
    let theirs = theirs.ok_or(ChapError::Malformed)?;
    if theirs == challenge.bytes {
        return Err(ChapError::Reflected); // C1
    }
    let target = chap.target.as_ref().ok_or(ChapError::NoTargetSecret)?;
    Ok(Some((target.name.clone(), text::hex(&algorithm.response(id, &target.secret, &theirs)))))
}

fn is_same(one: &[u8], other: &[u8]) -> bool {
    let differing = one.iter().zip(other).fold(0, |differing, (one, other)| differing | (one ^ other));
    std::hint::black_box(differing) == 0 && one.len() == other.len()
}
