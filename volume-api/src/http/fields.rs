//! Fields that clients write in more than one way.

use crate::core::listing::parse_flag;
use serde::de::{Deserialize, Deserializer, Error, Unexpected};
use serde_json::Value;
use utoipa::ToSchema;

/// A boolean, or a string such as `"True"`, `"yes"` or `"1"`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ToSchema)]
pub struct Flag(pub bool);

impl<'de> Deserialize<'de> for Flag {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Flag, D::Error> {
        let value = Value::deserialize(deserializer)?;
        let flag = value.as_bool().or_else(|| value.as_str().and_then(parse_flag));
        flag.map(Flag).ok_or_else(|| D::Error::invalid_value(unexpected(&value), &"true or false"))
    }
}

/// A volume size in GiB, at least 1, as a number or a string.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ToSchema)]
pub struct Size(pub u64);

impl<'de> Deserialize<'de> for Size {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Size, D::Error> {
        let value = Value::deserialize(deserializer)?;
        let digits = value.as_str().filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()));
        let too_small = |number| D::Error::custom(format!("Value: {number}. {number} is less than the minimum of 1"));
        match (value.as_u64().or_else(|| digits?.parse().ok()), value.as_i64()) {
            (Some(0), _) => Err(too_small(0)),
            (Some(size), _) => Ok(Size(size)),
            (None, Some(negative)) => Err(too_small(negative)),
            (None, None) => Err(D::Error::invalid_value(unexpected(&value), &"a whole number")),
        }
    }
}

/// Not the whole value: it may be as long as a body.
fn unexpected(value: &Value) -> Unexpected<'_> {
    match value {
        Value::Null => Unexpected::Unit,
        Value::Bool(flag) => Unexpected::Bool(*flag),
        Value::Number(number) => {
            let known = number.as_i64().map(Unexpected::Signed).or(number.as_f64().map(Unexpected::Float));
            known.unwrap_or(Unexpected::Other("number"))
        }
        Value::String(text) if text.len() <= 100 => Unexpected::Str(text),
        Value::String(_) => Unexpected::Other("long text"),
        Value::Array(_) => Unexpected::Seq,
        Value::Object(_) => Unexpected::Map,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn flags_and_numbers_may_be_text() {
        let flag = |value: Value| serde_json::from_value::<Flag>(value).ok().map(|flag| flag.0);
        assert_eq!([flag(json!(true)), flag(json!("True")), flag(json!("no"))], [Some(true), Some(true), Some(false)]);
        assert_eq!([flag(json!(1)), flag(json!("maybe")), flag(json!(null))], [None; 3]);
        let size = |value: Value| serde_json::from_value::<Size>(value).ok().map(|size| size.0);
        assert_eq!([size(json!(7)), size(json!("7"))], [Some(7), Some(7)]);
        for wrong in [json!(0), json!(-1), json!("-1"), json!(1.5), json!(""), json!("+1"), json!(null), json!([1])] {
            assert_eq!(size(wrong.clone()), None, "{wrong}");
        }
    }
}
