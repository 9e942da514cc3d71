//! The tagged encoding of the control plane: MessagePack, with fields and variants identified by name.

pub(crate) mod binary;
mod reader;

use reader::UnknownFields;
use serde::Serialize;
use serde::de::DeserializeOwned;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TaggedError {
    #[error("unknown field {0}; a newer version has written it")]
    UnknownField(String),
    #[error("{0}")]
    Malformed(String),
}

pub fn encode(value: &impl Serialize) -> Vec<u8> {
    append(Vec::new(), value)
}

/// Encodes a value after a header, which saves copying a large one.
pub fn append(mut bytes: Vec<u8>, value: &impl Serialize) -> Vec<u8> {
    rmp_serde::encode::write_named(&mut bytes, value).expect("maps, strings and numbers in memory always encode");
    bytes
}

/// Decodes a value, and refuses an unknown field at any depth: a node that skipped one would diverge from the others.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, TaggedError> {
    reader::decode(bytes, UnknownFields::Refuse)
}

/// Decodes a reply or a report and skips unknown fields, so that the receiver keeps working with a newer sender.
pub fn decode_known<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, TaggedError> {
    reader::decode(bytes, UnknownFields::Skip)
}

/// For `#[serde(default, skip_serializing_if = "is_default")]`, the attribute of every added field.
pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::Deserialize;
    use std::collections::BTreeMap;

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

    #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    enum Tree {
        Leaf,
        Pair(u64, i64),
        Named { name: String, is_set: bool },
        Inner(Box<Tree>),
    }

    type Sample = (BTreeMap<Tree, Option<u128>>, Vec<()>, f64);

    fn sample(length: u16) -> Sample {
        let named = Tree::Named { name: "é".repeat(length.into()), is_set: true };
        let pairs = (0..length).map(|n| Tree::Pair(u64::MAX >> (n % 64), -i64::from(n)));
        let keys = pairs.chain([Tree::Leaf, Tree::Inner(Box::new(named))]);
        (keys.zip([None, Some(u128::MAX)].into_iter().cycle()).collect(), vec![(); 2 * usize::from(length)], 0.5)
    }

    #[test]
    fn values_of_all_widths_and_structured_keys_are_read_back() {
        for length in [0, 7, 8, 15, 16, 127, 128, u16::MAX] {
            assert_eq!(decode(&encode(&sample(length))), Ok(sample(length)));
        }
    }

    #[test]
    fn truncated_overlong_and_deeply_nested_input_is_refused() {
        let bytes = encode(&sample(20));
        assert!((0..bytes.len()).all(|length| decode::<Sample>(&bytes[..length]).is_err()));
        assert!(decode::<Sample>(&[bytes, vec![0]].concat()).is_err());
        assert!(decode::<(u8, u8)>(&encode(&(1, 2, 3))).is_err());
        assert!(decode::<Vec<u64>>(&[0xdd, 0xff, 0xff, 0xff, 0xff]).is_err());
        let nested = |depth| encode(&(0..depth).fold(Tree::Leaf, |tree, _| Tree::Inner(Box::new(tree))));
        assert!(decode::<Tree>(&nested(32)).is_ok() && decode::<Tree>(&nested(33)).is_err());
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Known {
        last: u8,
    }

    #[derive(Serialize)]
    struct Extended<T> {
        added: T,
        last: u8,
    }

    #[test]
    fn an_unknown_field_of_any_kind_width_and_depth_is_skipped() {
        fn check(added: impl Serialize) {
            assert_eq!(decode_known(&encode(&Extended { added, last: 7 })), Ok(Known { last: 7 }));
        }
        for length in [0, 7, 8, 15, 16, 127, 128, u16::MAX] {
            check(sample(length));
            check(std::ffi::CString::new(vec![1; 2 * usize::from(length)]).expect("no zero"));
        }
        check((0..64).map(|shift| (1u64 << shift, i64::MIN >> shift, 0.5f32, false)).collect::<Vec<_>>());
        check((0..100).fold(Tree::Leaf, |tree, _| Tree::Inner(Box::new(tree))));
    }

    #[test]
    fn a_truncated_or_endless_unknown_field_is_refused() {
        let bytes = encode(&Extended { added: sample(20), last: 7 });
        assert!((0..bytes.len()).all(|length| decode_known::<Known>(&bytes[..length]).is_err()));
        let start = [0x81, 0xa1, b'x'];
        for value in [&[0xdf, 0xff, 0xff, 0xff, 0xff][..], &[0xdb, 0xff, 0xff, 0xff, 0xff], &[0x91; 100_000], &[0xc1]] {
            assert!(decode_known::<Known>(&[&start, value].concat()).is_err());
        }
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
