//! Reads what `rmp_serde` writes, and refuses or skips unknown fields in every type.
//!
//! `rmp_serde` always skips unknown fields, and `serde_ignored`, which reports them, fails on maps whose keys are structures.
//! This reader also expects one kind of value for each type, so it compiles to much less code. Untagged enums and
//! flattened fields are therefore not supported.

use super::TaggedError;
use serde::de::{self, DeserializeOwned, DeserializeSeed, Visitor};

type Result<T> = std::result::Result<T, TaggedError>;

/// Bounds recursion, since requests can nest and come from the network.
const DEPTH_MAX: usize = 32;
const NIL: u8 = 0xc0;
/// A variant with data is a map of one entry; a variant without data is only its name.
const MAP_OF_ONE: u8 = 0x81;

impl de::Error for TaggedError {
    fn custom<T: std::fmt::Display>(message: T) -> Self {
        TaggedError::Malformed(message.to_string())
    }
}

/// A value rather than a type parameter, so that each message's decoder is compiled once.
#[derive(Clone, Copy)]
pub(super) enum UnknownFields {
    Refuse,
    Skip,
}

pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8], unknown_fields: UnknownFields) -> Result<T> {
    let mut reader = Reader { rest: bytes, depth: 0, last_name: &[], unknown_fields };
    let value = T::deserialize(&mut reader)?;
    if reader.rest.is_empty() { Ok(value) } else { Err(reader.expected("the end")) }
}

#[derive(Clone, Copy)]
enum Kind {
    Unsigned,
    Text,
    Bytes,
    Array,
    Map,
}

struct Reader<'de> {
    rest: &'de [u8],
    depth: usize,
    last_name: &'de [u8],
    unknown_fields: UnknownFields,
}

impl<'de> Reader<'de> {
    #[cold]
    fn expected(&self, what: &str) -> TaggedError {
        TaggedError::Malformed(format!("expected {what} after \"{}\"", self.shown_name()))
    }

    fn shown_name(&self) -> String {
        self.last_name[..self.last_name.len().min(64)].escape_ascii().to_string()
    }

    fn take(&mut self, count: u64) -> Result<&'de [u8]> {
        let taken = usize::try_from(count).ok().and_then(|count| self.rest.split_off(..count));
        taken.ok_or_else(|| self.expected("more bytes"))
    }

    fn skip_if(&mut self, marker: u8) -> bool {
        self.rest.first() == Some(&marker) && self.rest.split_off_first().is_some()
    }

    /// Reads a number, or the length of any other kind of value.
    fn header(&mut self, kind: Kind) -> Result<u64> {
        let marker = self.take(1)?[0];
        let width = match (kind, marker) {
            (Kind::Unsigned, 0x00..=0x7f) => return Ok(marker.into()),
            (Kind::Map, 0x80..=0x8f) | (Kind::Array, 0x90..=0x9f) => return Ok((marker & 0x0f).into()),
            (Kind::Text, 0xa0..=0xbf) => return Ok((marker & 0x1f).into()),
            (Kind::Bytes, 0xc4..=0xc6) => 1 << (marker - 0xc4),
            (Kind::Unsigned, 0xcc..=0xcf) => 1 << (marker - 0xcc),
            (Kind::Text, 0xd9..=0xdb) => 1 << (marker - 0xd9),
            (Kind::Array, 0xdc..=0xdd) => 2 << (marker - 0xdc),
            (Kind::Map, 0xde..=0xdf) => 2 << (marker - 0xde),
            _ => return Err(self.expected("another kind of value")),
        };
        self.number(width)
    }

    fn number(&mut self, width: u64) -> Result<u64> {
        Ok(self.take(width)?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    /// Skips the value of an unknown field, or refuses it. It counts nested values instead of recursing into them.
    fn on_unknown_field(&mut self) -> Result<()> {
        if matches!(self.unknown_fields, UnknownFields::Refuse) {
            return Err(TaggedError::UnknownField(self.shown_name()));
        }
        let mut left = 1u64;
        while left > 0 {
            let marker = self.take(1)?[0];
            let (bytes, values) = match marker {
                0x00..=0x7f | NIL | 0xc2..=0xc3 | 0xe0..=0xff => (0, 0),
                0x80..=0x8f => (0, 2 * u64::from(marker & 0x0f)),
                0x90..=0x9f => (0, u64::from(marker & 0x0f)),
                0xa0..=0xbf => (u64::from(marker & 0x1f), 0),
                0xc4..=0xc6 => (self.number(1 << (marker - 0xc4))?, 0),
                0xca..=0xcb => (4 << (marker - 0xca), 0),
                0xcc..=0xd3 => (1 << (marker & 0x03), 0),
                0xd9..=0xdb => (self.number(1 << (marker - 0xd9))?, 0),
                0xdc..=0xdd => (0, self.number(2 << (marker - 0xdc))?),
                0xde..=0xdf => (0, 2 * self.number(2 << (marker - 0xde))?),
                // Ashlar writes no extension types.
                0xc1 | 0xc7..=0xc9 | 0xd4..=0xd8 => return Err(self.expected("another kind of value")),
            };
            self.take(bytes)?;
            left = (left - 1).saturating_add(values);
        }
        Ok(())
    }

    fn bytes(&mut self, kind: Kind) -> Result<&'de [u8]> {
        let length = self.header(kind)?;
        self.take(length)
    }

    fn text(&mut self) -> Result<&'de str> {
        std::str::from_utf8(self.bytes(Kind::Text)?).map_err(de::Error::custom)
    }

    /// Leaves the less common scalars to the library.
    fn scalar<T: DeserializeOwned>(&mut self) -> Result<T> {
        rmp_serde::from_read(&mut self.rest).map_err(de::Error::custom)
    }

    /// Enters an array or a map, and returns its length.
    fn enter(&mut self, kind: Kind) -> Result<u64> {
        self.depth += 1;
        if self.depth > DEPTH_MAX { Err(self.expected("less nesting")) } else { self.header(kind) }
    }

    fn nested<T>(&mut self, kind: Kind, visit: impl FnOnce(&mut Items<'_, 'de>) -> Result<T>) -> Result<T> {
        let mut items = Items { left: self.enter(kind)?, reader: self };
        let value = visit(&mut items)?;
        if items.left > 0 {
            return Err(self.expected("fewer items"));
        }
        self.depth -= 1;
        Ok(value)
    }
}

/// Defines the methods of `Deserializer` that differ only in how they read and visit one value.
macro_rules! leaves {
    ($($($method:ident)+ => $visit:ident($read:expr);)+) => {$($(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
            let read: fn(Self) -> Result<_> = $read;
            visitor.$visit(read(self)?)
        }
    )+)+};
}

impl<'de> de::Deserializer<'de> for &mut Reader<'de> {
    type Error = TaggedError;

    leaves! {
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 => visit_u64(|it| it.header(Kind::Unsigned));
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 => visit_i64(Reader::scalar);
        deserialize_u128 => visit_u128(Reader::scalar);
        deserialize_f32 deserialize_f64 => visit_f64(Reader::scalar);
        deserialize_bool => visit_bool(Reader::scalar);
        deserialize_char deserialize_str deserialize_string => visit_borrowed_str(Reader::text);
        deserialize_bytes deserialize_byte_buf => visit_borrowed_bytes(|it| it.bytes(Kind::Bytes));
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.last_name = self.bytes(Kind::Text)?;
        visitor.visit_borrowed_bytes(self.last_name)
    }

    /// Derived code calls this for the value of a field that it does not know.
    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.on_unknown_field()?;
        visitor.visit_unit()
    }

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value> {
        Err(self.expected("a type with one fixed form"))
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        if self.skip_if(NIL) { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        if self.skip_if(NIL) { visitor.visit_unit() } else { Err(self.expected("nil")) }
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value> {
        self.nested(Kind::Array, |_| visitor.visit_unit())
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.nested(Kind::Array, |items| visitor.visit_seq(items))
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(self, _: &str, _: usize, visitor: V) -> Result<V::Value> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.nested(Kind::Map, |items| visitor.visit_map(items))
    }

    fn deserialize_struct<V: Visitor<'de>>(self, _: &str, _: &[&str], visitor: V) -> Result<V::Value> {
        self.deserialize_map(visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(self, _: &str, _: &[&str], visitor: V) -> Result<V::Value> {
        let has_data = self.rest.first() == Some(&MAP_OF_ONE);
        if has_data {
            self.enter(Kind::Map)?;
        }
        let value = visitor.visit_enum(Variant { reader: self, has_data });
        self.depth -= usize::from(has_data);
        value
    }
}

struct Items<'a, 'de> {
    reader: &'a mut Reader<'de>,
    left: u64,
}

impl<'de> de::SeqAccess<'de> for Items<'_, 'de> {
    type Error = TaggedError;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        let Some(left) = self.left.checked_sub(1) else { return Ok(None) };
        self.left = left;
        seed.deserialize(&mut *self.reader).map(Some)
    }
}

impl<'de> de::MapAccess<'de> for Items<'_, 'de> {
    type Error = TaggedError;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        de::SeqAccess::next_element_seed(self, seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value> {
        seed.deserialize(&mut *self.reader)
    }
}

struct Variant<'a, 'de> {
    reader: &'a mut Reader<'de>,
    has_data: bool,
}

impl<'a, 'de> Variant<'a, 'de> {
    fn data(self) -> Result<&'a mut Reader<'de>> {
        if self.has_data { Ok(self.reader) } else { Err(self.reader.expected("data")) }
    }
}

impl<'de> de::EnumAccess<'de> for Variant<'_, 'de> {
    type Error = TaggedError;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self)> {
        Ok((seed.deserialize(&mut *self.reader)?, self))
    }
}

impl<'de> de::VariantAccess<'de> for Variant<'_, 'de> {
    type Error = TaggedError;

    fn unit_variant(self) -> Result<()> {
        if self.has_data { Err(self.reader.expected("no data")) } else { Ok(()) }
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value> {
        seed.deserialize(self.data()?)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value> {
        de::Deserializer::deserialize_seq(self.data()?, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, _: &[&str], visitor: V) -> Result<V::Value> {
        de::Deserializer::deserialize_map(self.data()?, visitor)
    }
}
