//! Checks of the fields that several requests share.

use crate::proto::CapacityRange;
use crate::{Map, Result};
use tonic::Status;
use uuid::Uuid;

pub const GIB: i64 = 1 << 30;
const NAME_BYTES_MAX: usize = 128;
/// Kubernetes adds parameters of its own under this prefix.
const RESERVED_PREFIX: &str = "csi.storage.k8s.io/";

pub fn missing(field: &str) -> Status {
    Status::invalid_argument(format!("{field} is required"))
}

pub fn required<'a>(field: &str, value: &'a str) -> Result<&'a str> {
    if value.is_empty() { Err(missing(field)) } else { Ok(value) }
}

pub fn check_name(name: &str) -> Result<()> {
    required("name", name.trim())?;
    if name.len() > NAME_BYTES_MAX || name.chars().any(|c| c.is_control() && !"\t\n\r".contains(c)) {
        return Err(Status::invalid_argument(format!(
            "name must have at most {NAME_BYTES_MAX} bytes and no control characters"
        )));
    }
    Ok(())
}

/// Whether the volume API could have issued this id. Only such ids become part of a URL or a file name.
pub fn is_id(id: &str) -> bool {
    Uuid::try_parse(id).is_ok_and(|parsed| parsed.to_string() == id)
}

pub fn check_parameters(parameters: &Map, known: &[&str]) -> Result<()> {
    match parameters.keys().find(|key| !known.contains(&key.as_str()) && !key.starts_with(RESERVED_PREFIX)) {
        Some(key) => Err(Status::invalid_argument(format!("unknown parameter {key:?}; the known ones are {known:?}"))),
        None => Ok(()),
    }
}

impl CapacityRange {
    pub(crate) fn check(self) -> Result<Self> {
        if self.required_bytes < 0 || !self.contains(self.required_bytes) {
            return Err(Status::invalid_argument("required_bytes must be between 0 and limit_bytes"));
        }
        Ok(self)
    }

    pub(crate) fn contains(self, bytes: i64) -> bool {
        bytes >= self.required_bytes && (self.limit_bytes == 0 || bytes <= self.limit_bytes)
    }

    /// The smallest whole number of GiB in the range that is at least `minimum`.
    pub(crate) fn gib(self, minimum: i64) -> Result<i64> {
        let gib = minimum.max((self.check()?.required_bytes - 1) / GIB + 1);
        if !gib.checked_mul(GIB).is_some_and(|bytes| self.contains(bytes)) {
            return Err(Status::out_of_range(format!(
                "the smallest possible size is {gib} GiB, which exceeds the limit"
            )));
        }
        Ok(gib)
    }
}
