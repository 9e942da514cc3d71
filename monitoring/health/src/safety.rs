//! Which pools protect data less than the default pool does. From level 8, the volume API keeps a volume out of them
//! unless its type asks for one.

use crate::placement::{self, DOMAINS};
use ashlar_types::layout::{FailureDomain, Out};
use ashlar_types::view::{ClusterView, PoolInfo};
use ashlar_types::{Name, PoolId};
use std::collections::BTreeSet;

/// What a pool's settings protect against with the OSDs that it has. Members that are down or moving do not count, so
/// that a failure does not change where volumes go.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Safety {
    /// How many drives, hosts, racks and zones may be lost.
    losses: [usize; 4],
    /// How many members may be lost after a write was acknowledged by as few as the pool allows.
    losses_after_write: usize,
    encrypts: bool,
}

impl Safety {
    /// That of three replicas on three hosts.
    const USUAL: Safety = Safety { losses: [2, 2, 0, 0], losses_after_write: 1, encrypts: false };

    fn of(view: &ClusterView, pool: &PoolInfo, encrypts: bool) -> Safety {
        let parts = |domain| {
            let osds = view.osds.values().filter(|osd| osd.boot.0 != 0 && placement::admits(view, pool.id, osd.id));
            let osds = osds.filter(|osd| placement::place(view, osd.id).out != Some(Out::Removed));
            osds.map(|osd| placement::part(view, osd, domain)).collect::<BTreeSet<_>>().len().max(1)
        };
        let wanted = match view.stretch(pool.id) {
            Some(_) => FailureDomain::Zone,
            None => {
                view.layout.as_ref().and_then(|it| it.domains.get(&pool.id).copied()).unwrap_or(FailureDomain::Host)
            }
        };
        let (members, needed) = (parts(FailureDomain::Osd).min(pool.replicas.into()), view.data_shards(pool.id));
        let spare = members.saturating_sub(needed.into());
        let losses = |domain| {
            // The members are spread evenly, and the domains that have one more are lost first.
            let count = if domain <= wanted { parts(domain).min(members) } else { 1 };
            let held_by = |lost: usize| lost * (members / count) + lost.min(members % count);
            (1..count).take_while(|lost| held_by(*lost) <= spare).count()
        };
        let losses_after_write = spare.min(pool.min_size.saturating_sub(needed).into());
        Safety { losses: DOMAINS.map(losses), losses_after_write, encrypts }
    }

    /// The protection that both give.
    fn common(self, other: Safety) -> Safety {
        Safety {
            losses: std::array::from_fn(|domain| self.losses[domain].min(other.losses[domain])),
            losses_after_write: self.losses_after_write.min(other.losses_after_write),
            encrypts: self.encrypts && other.encrypts,
        }
    }
}

/// The pools that are less safe than the one named `default` in any respect. Without such a pool, the measure is the
/// safest pool, but no more than three replicas on three hosts. `encrypting`: the pools that encrypt their volumes.
pub fn less_safe_pools(view: &ClusterView, encrypting: &[Name]) -> BTreeSet<PoolId> {
    let pools: Vec<_> =
        view.pools.values().map(|pool| (pool, Safety::of(view, pool, encrypting.contains(&pool.name)))).collect();
    let default = pools.iter().find(|(pool, _)| pool.name.as_str() == "default").map(|(_, safety)| *safety);
    let required = default.or_else(|| pools.iter().map(|(_, safety)| safety.common(Safety::USUAL)).max());
    let falls_short = |safety: &Safety| required.is_some_and(|required| safety.common(required) != required);
    pools.iter().filter(|(_, safety)| falls_short(safety)).map(|(pool, _)| pool.id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::erasure::{Code, Coding};
    use ashlar_types::view::OsdInfo;
    use ashlar_types::{BootId, OsdId, PgId};

    /// Six OSDs on `hosts` hosts. Each pool is a name, a number of replicas or a code, a `min_size` and a failure domain.
    fn less_safe(hosts: u32, pools: &[(&str, &str, u8, FailureDomain)], encrypting: &[&str]) -> Vec<String> {
        let mut view = ClusterView::default();
        for id in (1..=6).map(OsdId) {
            let (address, host) = (String::new(), format!("host{}", id.0 % hosts));
            view.osds.insert(id, OsdInfo { id, boot: BootId(1), up: id.0 > 1, address, host, capacity: 1 });
        }
        for (id, &(name, members, min_size, domain)) in (1..).map(PoolId).zip(pools) {
            let code = members.parse::<Code>().ok();
            let replicas = code.map_or_else(|| members.parse().unwrap(), Code::shards);
            view.pools.insert(id, PoolInfo { id, name: name.parse().unwrap(), replicas, min_size, pg_count: 1 });
            view.layout.get_or_insert_default().domains.insert(id, domain);
            let coding = code.map(|code| Coding { code, positions: [].into(), is_salvaged: false });
            view.codings.extend(coding.map(|coding| (PgId { pool: id, index: 0 }, coding)));
        }
        let encrypting: Vec<Name> = encrypting.iter().map(|name| name.parse().unwrap()).collect();
        less_safe_pools(&view, &encrypting).iter().map(|id| view.pools[id].name.to_string()).collect()
    }

    const HOST: FailureDomain = FailureDomain::Host;

    #[test]
    fn a_pool_is_less_safe_if_it_survives_fewer_losses_of_any_kind() {
        let pools = [
            ("default", "3", 2, HOST),
            ("same", "3", 2, HOST),
            ("more", "4", 3, HOST),
            ("two", "2", 2, HOST),
            ("narrow", "2+1", 2, HOST),
            ("wide", "4+2", 5, HOST),
            ("lax", "3", 1, HOST),
            ("crowded", "3", 2, FailureDomain::Osd),
        ];
        assert_eq!(less_safe(6, &pools, &[]), ["two", "narrow", "lax", "crowded"]);
        assert_eq!(less_safe(3, &pools, &[]), ["two", "narrow", "wide", "lax", "crowded"]);
        assert_eq!(less_safe(1, &pools, &[]), ["two", "narrow", "lax"]);
    }

    #[test]
    fn a_plain_pool_is_less_safe_than_one_that_encrypts() {
        let pools = [("default", "3", 2, HOST), ("other", "3", 2, HOST)];
        assert_eq!(less_safe(3, &pools, &["default"]), ["other"]);
        assert!(less_safe(3, &pools, &["other"]).is_empty());
    }

    #[test]
    fn without_a_default_pool_the_safest_is_the_measure_up_to_three_replicas() {
        assert_eq!(less_safe(6, &[("one", "1", 1, HOST), ("two", "2", 1, HOST)], &[]), ["one"]);
        let pools = [("two", "2", 1, HOST), ("three", "3", 2, HOST), ("five", "5", 4, HOST)];
        assert_eq!(less_safe(6, &pools, &[]), ["two"]);
    }
}
