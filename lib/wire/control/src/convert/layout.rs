//! `ashlar_types::layout`, as part of a view.

use super::split::{target_from_proto, target_to_proto};
use super::{ProtoError, name, optional_name, part_from_proto, part_to_proto, pg_required, pg_to_proto};
use crate::proto;
use ashlar_types::layout::{FailureDomain, Layout, OsdPlace, Out, Scope, Turnover};
use ashlar_types::{Epoch, OsdId, PgId, PoolId};

pub(crate) fn unknown(field: &'static str, value: i32) -> ProtoError {
    ProtoError::Range { field, found: u64::from(value.unsigned_abs()) }
}

pub(crate) fn domain_to_proto(domain: FailureDomain) -> i32 {
    match domain {
        FailureDomain::Osd => proto::FailureDomain::Osd,
        FailureDomain::Host => proto::FailureDomain::Host,
        FailureDomain::Rack => proto::FailureDomain::Rack,
        FailureDomain::Zone => proto::FailureDomain::Zone,
    }
    .into()
}

pub(crate) fn domain_from_proto(field: &'static str, value: i32) -> Result<FailureDomain, ProtoError> {
    match proto::FailureDomain::try_from(value) {
        Ok(proto::FailureDomain::Osd) => Ok(FailureDomain::Osd),
        Ok(proto::FailureDomain::Host) => Ok(FailureDomain::Host),
        Ok(proto::FailureDomain::Rack) => Ok(FailureDomain::Rack),
        Ok(proto::FailureDomain::Zone) => Ok(FailureDomain::Zone),
        Err(_) => Err(unknown(field, value)),
    }
}

impl From<Layout> for proto::Layout {
    fn from(layout: Layout) -> Self {
        let osd = |(osd, place): (OsdId, OsdPlace)| proto::layout::Osd {
            osd: osd.0,
            rack: place.rack,
            zone: place.zone,
            weight: place.weight,
            out: match place.out {
                None => proto::Out::No,
                Some(Out::Asked) => proto::Out::Asked,
                Some(Out::Silent) => proto::Out::Silent,
                Some(Out::Removed) => proto::Out::Removed,
            }
            .into(),
        };
        let pool = |(pool, domain): (PoolId, FailureDomain)| proto::layout::Pool {
            pool: pool.0,
            failure_domain: domain_to_proto(domain),
        };
        proto::Layout {
            osds: layout.osds.into_iter().map(osd).collect(),
            pg_targets: layout.pg_targets.into_iter().map(target_to_proto).collect(),
            deleted_pools: layout.deleted_pools.into_iter().map(|pool| pool.0).collect(),
            fixed_min_sizes: layout.fixed_min_sizes.into_iter().map(|pool| pool.0).collect(),
            operations: part_to_proto(&layout.operations),
            drives: part_to_proto(&layout.drives),
            sites: part_to_proto(&layout.sites),
            level: layout.level.map_or(0, |level| level.0),
            pools: layout.domains.into_iter().map(pool).collect(),
            classes: layout.classes.into_iter().map(|(osd, class)| (osd.0, class.into())).collect(),
            scopes: layout.scopes.into_iter().map(|(pool, scope)| (pool.0, scope.into())).collect(),
            is_paused: layout.is_paused,
            has_expendable: layout.has_expendable,
        }
    }
}

impl TryFrom<proto::Layout> for Layout {
    type Error = ProtoError;
    fn try_from(layout: proto::Layout) -> Result<Self, ProtoError> {
        let osd = |osd: proto::layout::Osd| {
            let out = match proto::Out::try_from(osd.out) {
                Ok(proto::Out::No) => None,
                Ok(proto::Out::Asked) => Some(Out::Asked),
                Ok(proto::Out::Silent) => Some(Out::Silent),
                Ok(proto::Out::Removed) => Some(Out::Removed),
                Err(_) => return Err(unknown("Layout.out", osd.out)),
            };
            Ok((OsdId(osd.osd), OsdPlace { rack: osd.rack, zone: osd.zone, weight: osd.weight, out }))
        };
        let pool = |pool: proto::layout::Pool| {
            Ok((PoolId(pool.pool), domain_from_proto("Layout.failure_domain", pool.failure_domain)?))
        };
        let class = |(osd, class): (u32, String)| Ok((OsdId(osd), name("Layout.classes", &class)?));
        let scope = |(pool, scope): (u32, proto::Scope)| Ok((PoolId(pool), scope.try_into()?));
        Ok(Layout {
            classes: layout.classes.into_iter().map(class).collect::<Result<_, ProtoError>>()?,
            scopes: layout.scopes.into_iter().map(scope).collect::<Result<_, ProtoError>>()?,
            osds: layout.osds.into_iter().map(osd).collect::<Result<_, _>>()?,
            pg_targets: layout.pg_targets.into_iter().map(target_from_proto).collect(),
            deleted_pools: layout.deleted_pools.into_iter().map(PoolId).collect(),
            fixed_min_sizes: layout.fixed_min_sizes.into_iter().map(PoolId).collect(),
            operations: part_from_proto("Layout.operations", &layout.operations)?,
            drives: part_from_proto("Layout.drives", &layout.drives)?,
            sites: part_from_proto("Layout.sites", &layout.sites)?,
            level: (layout.level > 0).then_some(ashlar_types::Level(layout.level)),
            domains: layout.pools.into_iter().map(pool).collect::<Result<_, ProtoError>>()?,
            is_paused: layout.is_paused,
            has_expendable: layout.has_expendable,
        })
    }
}

impl From<Scope> for proto::Scope {
    fn from(scope: Scope) -> Self {
        proto::Scope { class: scope.class.map(Into::into), zone: scope.zone.map(Into::into) }
    }
}

impl TryFrom<proto::Scope> for Scope {
    type Error = ProtoError;
    fn try_from(scope: proto::Scope) -> Result<Self, ProtoError> {
        Ok(Scope { class: optional_name("Scope.class", scope.class)?, zone: optional_name("Scope.zone", scope.zone)? })
    }
}

pub(super) fn turnover_to_proto((pg, turnover): (PgId, Turnover)) -> proto::Turnover {
    let since = |(osd, epoch): (OsdId, Epoch)| proto::turnover::Since { osd: osd.0, epoch: epoch.0 };
    proto::Turnover {
        pg: Some(pg_to_proto(pg)),
        leaving: turnover.leaving.into_iter().map(|osd| osd.0).collect(),
        since: turnover.since.into_iter().map(since).collect(),
    }
}

pub(super) fn turnover_from_proto(turnover: proto::Turnover) -> Result<(PgId, Turnover), ProtoError> {
    let leaving = turnover.leaving.into_iter().map(OsdId).collect();
    let since = turnover.since.into_iter().map(|s| (OsdId(s.osd), Epoch(s.epoch))).collect();
    Ok((pg_required("Turnover.pg", turnover.pg)?, Turnover { leaving, since }))
}
