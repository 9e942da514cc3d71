//! The layouts of DH-HMAC-CHAP's messages. Each starts with a type, an id, two reserved bytes and a transaction id.

use super::Hash;
use openssl::error::ErrorStack;

pub(super) const NEGOTIATE: [u8; 2] = [0, 0];
pub(super) const FAILURE2: [u8; 2] = [0, 0xf0];
const FAILURE1: [u8; 2] = [0, 0xf1];
const CHALLENGE: [u8; 2] = [1, 1];
pub(super) const REPLY: [u8; 2] = [1, 2];
const SUCCESS1: [u8; 2] = [1, 3];
pub(super) const SUCCESS2: [u8; 2] = [1, 4];

const DH_HMAC_CHAP: u8 = 1;
const DESCRIPTOR_BYTES: usize = 64;
const REASON_AUTHENTICATION_FAILURE: u8 = 1;

/// The reason code explanation of `AUTH_Failure1`.
#[derive(Clone, Copy, Debug)]
pub(super) enum Failure {
    Failed = 1,
    ProtocolNotUsable = 2,
    ConcatenationMismatch = 3,
    HashNotUsable = 4,
    GroupNotUsable = 5,
    IncorrectPayload = 6,
    IncorrectMessage = 7,
}

impl From<ErrorStack> for Failure {
    fn from(_: ErrorStack) -> Failure {
        Failure::Failed
    }
}

fn take<'a>(rest: &mut &'a [u8], bytes: usize) -> Result<&'a [u8], Failure> {
    rest.split_off(..bytes).ok_or(Failure::IncorrectPayload)
}

/// Returns the kind of a message and its transaction id.
pub(super) fn header(mut message: &[u8]) -> Result<([u8; 2], u16), Failure> {
    let header = take(&mut message, 6)?;
    Ok(([header[0], header[1]], u16::from_le_bytes([header[4], header[5]])))
}

pub(super) struct Negotiate<'a> {
    pub hashes: &'a [u8],
    pub groups: &'a [u8],
}

impl Negotiate<'_> {
    pub fn parse(mut message: &[u8]) -> Result<Negotiate<'_>, Failure> {
        let fixed = take(&mut message, 8)?;
        if fixed[6] != 0 {
            return Err(Failure::ConcatenationMismatch);
        }
        let mut descriptors = take(&mut message, usize::from(fixed[7]) * DESCRIPTOR_BYTES)?.chunks(DESCRIPTOR_BYTES);
        let offer = descriptors.find(|descriptor| descriptor[0] == DH_HMAC_CHAP).ok_or(Failure::ProtocolNotUsable)?;
        let (mut hashes, mut groups) = offer[4..].split_at(30);
        Ok(Negotiate { hashes: take(&mut hashes, offer[2].into())?, groups: take(&mut groups, offer[3].into())? })
    }
}

pub(super) struct Reply<'a> {
    pub response: &'a [u8],
    /// Present if the host wants the controller to authenticate too.
    pub challenge: Option<&'a [u8]>,
    pub sequence: u32,
    pub public_value: &'a [u8],
}

impl Reply<'_> {
    pub fn parse(mut message: &[u8], hash: Hash) -> Result<Reply<'_>, Failure> {
        let fixed = take(&mut message, 16)?;
        if usize::from(fixed[6]) != hash.bytes() || fixed[8] > 1 {
            return Err(Failure::IncorrectPayload);
        }
        let (response, challenge) = (take(&mut message, hash.bytes())?, take(&mut message, hash.bytes())?);
        Ok(Reply {
            response,
            challenge: (fixed[8] == 1).then_some(challenge),
            sequence: u32::from_le_bytes([fixed[12], fixed[13], fixed[14], fixed[15]]),
            public_value: take(&mut message, u16::from_le_bytes([fixed[10], fixed[11]]).into())?,
        })
    }
}

fn encode(kind: [u8; 2], transaction: u16, fields: &[&[u8]]) -> Vec<u8> {
    [&kind[..], &[0; 2], &transaction.to_le_bytes(), &fields.concat()].concat()
}

pub(super) fn challenge(
    transaction: u16,
    hash: Hash,
    group: u8,
    sequence: u32,
    value: &[u8],
    public: &[u8],
) -> Vec<u8> {
    let choices = [hash.bytes() as u8, 0, hash as u8, group];
    let public_bytes = (public.len() as u16).to_le_bytes();
    encode(CHALLENGE, transaction, &[&choices, &public_bytes, &sequence.to_le_bytes(), value, public])
}

pub(super) fn success1(transaction: u16, hash: Hash, response: Option<&[u8]>) -> Vec<u8> {
    let fixed = [hash.bytes() as u8, 0, response.is_some().into()];
    encode(SUCCESS1, transaction, &[&fixed, &[0; 7], response.unwrap_or_default()])
}

pub(super) fn failure1(transaction: u16, failure: Failure) -> Vec<u8> {
    encode(FAILURE1, transaction, &[&[REASON_AUTHENTICATION_FAILURE, failure as u8]])
}
