//! Finds the pre-shared keys that a ClientHello offers (RFC 8446, 4.2.11). OpenSSL checks the rest of it later.

/// One full record.
pub(super) const BYTES_MAX: usize = 5 + (1 << 14);
const PRE_SHARED_KEY: [u8; 2] = [0, 41];

pub(super) struct Offer<'a> {
    pub identity: &'a [u8],
    /// A MAC of `transcript` under the key.
    pub binder: &'a [u8],
    pub transcript: &'a [u8],
}

/// Takes a field that starts with its length in `width` bytes.
fn vector<'a>(rest: &mut &'a [u8], width: usize) -> Option<&'a [u8]> {
    let length = rest.split_off(..width)?.iter().fold(0, |length, byte| length << 8 | usize::from(*byte));
    rest.split_off(..length)
}

/// Returns the first handshake message, which may span records, once it is complete.
pub(super) fn reassemble(mut records: &[u8]) -> Option<Vec<u8>> {
    let mut message = Vec::new();
    loop {
        let _type_and_version = records.split_off(..3)?;
        message.extend_from_slice(vector(&mut records, 2)?);
        if let Some(body) = message.get(1..).and_then(|mut rest| vector(&mut rest, 3)) {
            return Some(message[..4 + body.len()].to_vec());
        }
    }
}

pub(super) fn offers(message: &[u8]) -> Option<Vec<Offer<'_>>> {
    let mut rest = message;
    let _header_version_and_random = rest.split_off(..4 + 2 + 32)?;
    let (_session, _suites, _compression) = (vector(&mut rest, 1)?, vector(&mut rest, 2)?, vector(&mut rest, 1)?);
    let mut extensions = vector(&mut rest, 2)?;
    while extensions.split_off(..2)? != PRE_SHARED_KEY {
        vector(&mut extensions, 2)?;
    }
    let mut extension = vector(&mut extensions, 2)?;
    let mut identities = vector(&mut extension, 2)?;
    // The binders end the message, and cover everything before them.
    let transcript = &message[..message.len() - extension.len()];
    let mut binders = vector(&mut extension, 2)?;
    let mut offers = Vec::new();
    while !identities.is_empty() {
        offers.push(Offer { identity: vector(&mut identities, 2)?, binder: vector(&mut binders, 1)?, transcript });
        let _ticket_age = identities.split_off(..4)?;
    }
    Some(offers)
}
