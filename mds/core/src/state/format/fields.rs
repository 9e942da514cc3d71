//! The stored form of the state: one flat map with the fields of all its parts. `serde(flatten)` would buffer the whole
//! snapshot while reading it, so each part lists its fields with [`stored_fields`], and they are streamed here.

use crate::state::ClusterState;
use ashlar_types::tagged::is_default;
use ashlar_types::{ClusterId, Level};
use serde::de::{self, DeserializeOwned, IgnoredAny, MapAccess, Visitor};
use serde::ser::SerializeStruct;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::convert::Infallible;

pub(in crate::state) trait StoredFields {
    /// Writes the fields whose names are wanted, in their stored order.
    fn write<S: Sink>(&self, sink: &mut S, is_wanted: fn(&str) -> bool) -> Result<(), S::Error>;

    /// Reads the next value into the named field. Returns false, and reads nothing, if there is no such field.
    fn read<S: Source>(&mut self, name: &str, source: &mut S) -> Result<bool, S::Error>;
}

/// Implements [`StoredFields`]. Each field is `required` or `optional`, as in [`Sink`]. The struct's other fields follow
/// `except`, so that a field that is in neither list does not compile.
macro_rules! stored_fields {
    ($type:ident { $($presence:ident $field:ident $(as $name:literal)?,)+ } except { $($other:ident),* }) => {
        const _: () = {
            use $crate::state::format::fields::{Sink, Source, StoredFields};

            impl StoredFields for $type {
                fn write<S: Sink>(&self, sink: &mut S, is_wanted: fn(&str) -> bool) -> Result<(), S::Error> {
                    let $type { $($field,)+ $($other: _,)* } = self;
                    $(let name = [$($name,)? stringify!($field)][0];
                    if is_wanted(name) {
                        sink.$presence(name, $field)?;
                    })+
                    Ok(())
                }

                fn read<S: Source>(&mut self, name: &str, source: &mut S) -> Result<bool, S::Error> {
                    $(if name == [$($name,)? stringify!($field)][0] {
                        self.$field = source.take()?;
                        return Ok(true);
                    })+
                    Ok(false)
                }
            }
        };
    };
}
pub(in crate::state) use stored_fields;

pub(in crate::state) trait Sink {
    type Error;

    fn required(&mut self, name: &'static str, value: &impl Serialize) -> Result<(), Self::Error>;

    /// Left out while it has its default, so that an older version can read the state until the field is used.
    fn optional<T: Serialize + Default + PartialEq>(
        &mut self,
        name: &'static str,
        value: &T,
    ) -> Result<(), Self::Error> {
        if is_default(value) { Ok(()) } else { self.required(name, value) }
    }
}

pub(in crate::state) trait Source {
    type Error;

    fn take<T: DeserializeOwned>(&mut self) -> Result<T, Self::Error>;
}

impl ClusterState {
    /// The stored order puts the parts among the state's own fields, and the keys among those of the volumes.
    fn write_all<S: Sink>(&self, sink: &mut S) -> Result<(), S::Error> {
        const LAST: [&str; 2] = ["monitoring", "coverage"];
        const AFTER_KEYS: [&str; 4] = ["locks", "sources", "gateways", "terms"];
        self.write(sink, |name| !LAST.contains(&name))?;
        self.placement.write(sink, |_| true)?;
        self.volumes.write(sink, |name| !AFTER_KEYS.contains(&name))?;
        self.keys.write(sink, |_| true)?;
        self.volumes.write(sink, |name| AFTER_KEYS.contains(&name))?;
        self.access.write(sink, |_| true)?;
        self.write(sink, |name| LAST.contains(&name))
    }

    /// [`StoredFields::read`] for whichever part has the field.
    pub(super) fn read_any<S: Source>(&mut self, name: &str, source: &mut S) -> Result<bool, S::Error> {
        Ok(self.read(name, source)?
            || self.placement.read(name, source)?
            || self.volumes.read(name, source)?
            || self.keys.read(name, source)?
            || self.access.read(name, source)?)
    }

    fn written_names(&self) -> Vec<&'static str> {
        let mut names = Names(Vec::new());
        let Ok(()) = self.write_all(&mut names);
        names.0
    }
}

struct Names(Vec<&'static str>);

impl Sink for Names {
    type Error = Infallible;

    fn required(&mut self, name: &'static str, _: &impl Serialize) -> Result<(), Infallible> {
        self.0.push(name);
        Ok(())
    }
}

struct Writer<S>(S);

impl<S: SerializeStruct> Sink for Writer<S> {
    type Error = S::Error;

    fn required(&mut self, name: &'static str, value: &impl Serialize) -> Result<(), S::Error> {
        self.0.serialize_field(name, value)
    }
}

impl Serialize for ClusterState {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut writer = Writer(serializer.serialize_struct("ClusterState", self.written_names().len())?);
        self.write_all(&mut writer)?;
        writer.0.end()
    }
}

/// Read as an identifier, so that the decoder's errors name the field.
#[derive(Deserialize)]
#[serde(field_identifier)]
enum Key {
    Name(String),
}

struct Values<'de, A>(A, std::marker::PhantomData<&'de ()>);

impl<'de, A: MapAccess<'de>> Source for Values<'de, A> {
    type Error = A::Error;

    fn take<T: DeserializeOwned>(&mut self) -> Result<T, A::Error> {
        self.0.next_value()
    }
}

struct StateVisitor;

impl<'de> Visitor<'de> for StateVisitor {
    type Value = ClusterState;

    fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("struct ClusterState")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<ClusterState, A::Error> {
        let mut state = ClusterState::at_level(ClusterId(0), Level::NEWEST);
        // An empty state writes only the required fields.
        let required = state.written_names();
        let (mut values, mut seen) = (Values(map, std::marker::PhantomData), Vec::new());
        while let Some(Key::Name(name)) = values.0.next_key()? {
            if seen.contains(&name) {
                return Err(de::Error::custom(format_args!("duplicate field `{name}`")));
            } else if state.read_any(&name, &mut values)? {
                seen.push(name);
            } else {
                values.take::<IgnoredAny>()?;
            }
        }
        let missing = required.into_iter().find(|name| seen.iter().all(|it| it != name));
        missing.map_or(Ok(state), |name| Err(de::Error::missing_field(name)))
    }
}

impl<'de> Deserialize<'de> for ClusterState {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<ClusterState, D::Error> {
        deserializer.deserialize_struct("ClusterState", &[], StateVisitor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::tagged::{self, TaggedError};

    /// Decodes an empty state with one more field.
    fn with_field(name: &str, value: u64) -> Result<ClusterState, TaggedError> {
        let mut bytes = tagged::encode(&ClusterState::new(ClusterId(1)));
        // The marker of a map, and its length in two bytes.
        assert_eq!(bytes[..2], [0xde, 0]);
        bytes[2] += 1;
        tagged::decode(&[bytes, tagged::encode(&name), tagged::encode(&value)].concat())
    }

    #[test]
    fn unknown_repeated_and_missing_fields_are_refused() {
        assert!(with_field("scanned_layer", 7).is_ok());
        assert_eq!(with_field("table", 7), Err(TaggedError::UnknownField("table".into())));
        assert_eq!(with_field("applied", 7), Err(TaggedError::Malformed("duplicate field `applied`".into())));
        let empty = tagged::decode::<ClusterState>(&[0x80]);
        assert_eq!(empty, Err(TaggedError::Malformed("missing field `cluster`".into())));
    }
}
