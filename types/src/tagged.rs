//! The tagged encoding of the control plane: MessagePack, with fields and variants identified by name.

use serde::Serialize;
use serde::de::DeserializeOwned;

/// Bounds recursion, since requests can nest and come from the network.
const DEPTH_MAX: usize = 32;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TaggedError {
    #[error("unknown field {0}; a newer version has written it")]
    UnknownField(String),
    #[error("{0}")]
    Malformed(String),
}

pub fn encode(value: &impl Serialize) -> Vec<u8> {
    rmp_serde::to_vec_named(value).expect("maps, strings and numbers in memory always encode")
}

/// Decodes a value, and refuses an unknown field at any depth: a node that skipped one would diverge from the others.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, TaggedError> {
    match read(bytes)? {
        (value, None) => Ok(value),
        (_, Some(path)) => Err(TaggedError::UnknownField(path)),
    }
}

/// Decodes part of a reply and skips unknown fields, so that a client keeps working with a newer service.
pub fn decode_known<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, TaggedError> {
    read(bytes).map(|(value, _)| value)
}

/// Returns the value and the path of its first unknown field.
fn read<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, Option<String>), TaggedError> {
    let mut reader = rmp_serde::Deserializer::from_read_ref(bytes);
    reader.set_max_depth(DEPTH_MAX);
    let mut unknown = None;
    let value = serde_ignored::deserialize(&mut reader, |path| {
        unknown.get_or_insert_with(|| path.to_string());
    });
    Ok((value.map_err(|error| TaggedError::Malformed(error.to_string()))?, unknown))
}

/// For `#[serde(default, skip_serializing_if = "is_default")]`, the attribute of every added field.
pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::Deserialize;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Old {
        Create { size: u64 },
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum New {
        Delete,
        Create {
            #[serde(default, skip_serializing_if = "is_default")]
            added: bool,
            size: u64,
        },
    }

    #[test]
    fn an_added_field_changes_nothing_until_it_is_set() {
        let (old, new) = (encode(&Old::Create { size: 1 }), New::Create { added: false, size: 1 });
        assert_eq!(encode(&new), old);
        assert_eq!(decode(&old), Ok(new));
    }

    #[test]
    fn unknown_fields_and_variants_are_refused() {
        let nested = encode(&vec![Some(New::Create { added: true, size: 1 })]);
        let refusal = decode::<Vec<Option<Old>>>(&nested);
        assert!(matches!(refusal, Err(TaggedError::UnknownField(path)) if path.ends_with("added")));
        assert_eq!(decode_known(&nested), Ok(vec![Some(Old::Create { size: 1 })]));
        assert!(decode::<Old>(&encode(&New::Delete)).is_err());
    }
}
