//! `ashlar_types::qos` and `ashlar_types::export`. Most volumes have nothing set, so what has its default is left out.

use super::ProtoError;
use crate::proto;
use ashlar_types::Revision;
use ashlar_types::export::{ExportPolicy, Terms};
use ashlar_types::qos::{Limits, Qos, Rate};

pub(super) fn unless_default<T: Default + PartialEq + Into<P>, P>(value: T) -> Option<P> {
    (value != T::default()).then(|| value.into())
}

pub(super) fn or_default<T: Default + From<P>, P>(value: Option<P>) -> T {
    value.map(T::from).unwrap_or_default()
}

pub(super) fn try_or_default<T, P>(value: Option<P>) -> Result<T, ProtoError>
where
    T: Default + TryFrom<P, Error = ProtoError>,
{
    value.map_or_else(|| Ok(T::default()), T::try_from)
}

impl From<Terms> for proto::Terms {
    fn from(t: Terms) -> Self {
        proto::Terms {
            revision: t.revision.0,
            policy: unless_default(t.policy),
            volume_limits: unless_default(t.volume_limits),
            other_attachments: t.other_attachments,
            tenure: t.tenure,
        }
    }
}

impl TryFrom<proto::Terms> for Terms {
    type Error = ProtoError;
    fn try_from(t: proto::Terms) -> Result<Self, ProtoError> {
        Ok(Terms {
            revision: Revision(t.revision),
            policy: try_or_default(t.policy)?,
            volume_limits: or_default(t.volume_limits),
            other_attachments: t.other_attachments,
            tenure: t.tenure,
        })
    }
}

impl From<ExportPolicy> for proto::ExportPolicy {
    fn from(p: ExportPolicy) -> Self {
        proto::ExportPolicy {
            allow: p.allow.iter().map(ToString::to_string).collect(),
            vhost_user: p.vhost_user,
            resizable: p.resizable,
            limits: unless_default(p.limits),
        }
    }
}

impl TryFrom<proto::ExportPolicy> for ExportPolicy {
    type Error = ProtoError;
    fn try_from(p: proto::ExportPolicy) -> Result<Self, ProtoError> {
        Ok(ExportPolicy {
            allow: p.allow.iter().map(|text| text.parse()).collect::<Result<_, _>>().map_err(ProtoError::Principal)?,
            vhost_user: p.vhost_user,
            resizable: p.resizable,
            limits: or_default(p.limits),
        })
    }
}

impl From<Qos> for proto::Qos {
    fn from(Qos { limits, share }: Qos) -> Self {
        proto::Qos { limits: unless_default(limits), share: unless_default(share) }
    }
}

impl From<proto::Qos> for Qos {
    fn from(proto::Qos { limits, share }: proto::Qos) -> Self {
        Qos { limits: or_default(limits), share: or_default(share) }
    }
}

impl From<Limits> for proto::Limits {
    fn from(l: Limits) -> Self {
        proto::Limits {
            read_iops: unless_default(l.read_iops),
            write_iops: unless_default(l.write_iops),
            total_iops: unless_default(l.total_iops),
            read_bytes: unless_default(l.read_bytes),
            write_bytes: unless_default(l.write_bytes),
            total_bytes: unless_default(l.total_bytes),
            operation_bytes: l.operation_bytes,
        }
    }
}

impl From<proto::Limits> for Limits {
    fn from(l: proto::Limits) -> Self {
        Limits {
            read_iops: or_default(l.read_iops),
            write_iops: or_default(l.write_iops),
            total_iops: or_default(l.total_iops),
            read_bytes: or_default(l.read_bytes),
            write_bytes: or_default(l.write_bytes),
            total_bytes: or_default(l.total_bytes),
            operation_bytes: l.operation_bytes,
        }
    }
}

impl From<Rate> for proto::Rate {
    fn from(Rate { per_second, per_gib, at_least, burst, burst_seconds }: Rate) -> Self {
        proto::Rate { per_second, per_gib, at_least, burst, burst_seconds }
    }
}

impl From<proto::Rate> for Rate {
    fn from(proto::Rate { per_second, per_gib, at_least, burst, burst_seconds }: proto::Rate) -> Self {
        Rate { per_second, per_gib, at_least, burst, burst_seconds }
    }
}
