//! Availability zones are the zones that OSDs stand in. A pool that keeps to one serves that one. Any other spans the cluster: it serves
//! [`ZONE`], and each zone in which it may keep copies.

use super::Pool;
use crate::core::Fault;
use crate::core::volume_type::{VolumeType, zones};
use ashlar_types::PoolId;
use ashlar_types::layout::{Layout, Out};
use std::collections::BTreeSet;

/// The cluster as a whole, by the name that OpenStack gives its default zone.
pub const ZONE: &str = "nova";

/// Its default zone first.
pub fn zones_of_pool(layout: &Layout, pool: PoolId) -> Vec<String> {
    if let Some(zone) = layout.scope(pool).zone {
        return vec![zone.into()];
    }
    let used = layout.osds.iter().filter(|(osd, place)| place.out != Some(Out::Removed) && layout.admits(pool, **osd));
    let named: BTreeSet<&str> =
        used.map(|(_, place)| place.zone.as_str()).filter(|zone| !["", ZONE].contains(zone)).collect();
    [ZONE].into_iter().chain(named).map(str::to_owned).collect()
}

impl Pool {
    /// The zone that a volume would have here. `None`: this pool serves none that is both asked for and allowed.
    pub fn zone_for(&self, volume_type: &VolumeType, asked: Option<&str>) -> Option<&str> {
        first_fit(self.zones.iter().map(String::as_str), volume_type, asked)
    }

    /// The zone of a volume that moves here, or gets this type here: the one that it had, if that can be.
    pub fn zone_after(&self, volume_type: &VolumeType, before: &str) -> String {
        self.zone_for(volume_type, Some(before))
            .or_else(|| self.zone_for(volume_type, None))
            .unwrap_or(before)
            .to_owned()
    }
}

/// A zone of these pools that is asked for and that the type allows.
pub fn zone(pools: &[Pool], volume_type: &VolumeType, asked: Option<&str>) -> Result<String, Fault> {
    let served =
        || pools.iter().flat_map(|pool| &pool.zones).map(String::as_str).chain(pools.is_empty().then_some(ZONE));
    if let Some(asked) = asked.filter(|asked| served().all(|zone| zone != *asked)) {
        return Err(Fault::bad_request(format!("Availability zone '{asked:.100}' is invalid.")));
    }
    first_fit(served(), volume_type, asked).map(str::to_owned).ok_or_else(|| {
        let allowed = zones(volume_type).unwrap_or_default().join(", ");
        Fault::bad_request(format!("Volume type is only supported in these availability zones: {allowed}"))
    })
}

fn first_fit<'a>(
    mut served: impl Iterator<Item = &'a str>,
    volume_type: &VolumeType,
    asked: Option<&str>,
) -> Option<&'a str> {
    let allowed = zones(volume_type);
    served
        .find(|zone| asked.is_none_or(|asked| asked == *zone) && allowed.as_ref().is_none_or(|all| all.contains(zone)))
}
