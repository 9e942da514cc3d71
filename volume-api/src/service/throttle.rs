//! How often one address may fail to sign in. Locks protect a user's password; this protects secrets of application credentials, all users from who tries
//! one password on each, and the thread that hashes. Behind a load balancer all have one address, so:
//! T1: who has signed in from an address before is not held up there by the failures of others.
//! T2: one name fails far less often than an address may, so a program that tries an old password again and again holds up nobody else.
//! Names count as they were claimed, whether or not there is such a one: that can't be learned here.

use crate::core::Fault;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::net::{IpAddr, Ipv6Addr};
use std::time::{Duration, Instant};

/// So many failures at once, and then one in each period.
struct Rate {
    burst: u32,
    period: Duration,
}

const OF_ADDRESS: Rate = Rate { burst: 60, period: Duration::from_secs(1) };
const OF_NAME: Rate = Rate { burst: 20, period: Duration::from_secs(10) };
/// Of those that have failed, and of those that are known.
const KEPT_MAX: usize = 10_000;

/// An address, and the hash of a name at it or the address as a whole.
type Key = (IpAddr, Option<u64>);

#[derive(Debug, Default)]
pub(super) struct Throttle {
    hasher: RandomState,
    /// When all its failures are forgiven.
    clear_at: BTreeMap<Key, Instant>,
    /// T1.
    known: BTreeSet<Key>,
}

impl Throttle {
    /// Of the name, and of the address. A host has a whole /64 to choose from (RFC 4291 section 2.5.1).
    fn keys(&self, from: IpAddr, name: &str) -> (Key, Key) {
        let from = match from.to_canonical() {
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into(),
            address => address,
        };
        ((from, Some(self.hasher.hash_one(name))), (from, None))
    }

    pub(super) fn admit(&self, now: Instant, from: IpAddr, name: &str) -> Result<(), Fault> {
        let (name, address) = self.keys(from, name);
        let is_over =
            |key, rate: Rate| self.clear_at.get(key).is_some_and(|at| *at > now + rate.period * (rate.burst - 1));
        if is_over(&name, OF_NAME) || (is_over(&address, OF_ADDRESS) && !self.known.contains(&name)) {
            return Err(Fault::new(429, "There were too many failed sign-ins from this address. Try again."));
        }
        Ok(())
    }

    pub(super) fn on_failure(&mut self, now: Instant, from: IpAddr, name: &str) {
        let (name, address) = self.keys(from, name);
        for (key, rate) in [(name, OF_NAME), (address, OF_ADDRESS)] {
            let at = self.clear_at.entry(key).or_insert(now);
            *at = ((*at).max(now) + rate.period).min(now + rate.period * rate.burst);
        }
        while self.clear_at.len() > KEPT_MAX {
            let most_harmless = self.clear_at.iter().min_by_key(|(_, at)| **at).map(|(key, _)| *key);
            most_harmless.and_then(|key| self.clear_at.remove(&key));
        }
    }

    pub(super) fn on_success(&mut self, from: IpAddr, name: &str) {
        if self.known.insert(self.keys(from, name).0) && self.known.len() > KEPT_MAX {
            self.known.pop_first();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(text: &str) -> IpAddr {
        text.parse().expect("an address")
    }

    fn exhausted(now: Instant, from: &str) -> Throttle {
        let mut throttle = Throttle::default();
        for name in (0..OF_ADDRESS.burst).map(|number| number.to_string()) {
            throttle.admit(now, address(from), &name).expect("within the burst");
            throttle.on_failure(now, address(from), &name);
        }
        throttle
    }

    #[test]
    fn after_its_burst_an_address_may_fail_once_in_a_period() {
        let (now, from) = (Instant::now(), address("10.0.0.1"));
        let (mut throttle, later) = (exhausted(now, "10.0.0.1"), now + OF_ADDRESS.period);
        assert_eq!(throttle.admit(now, from, "u").expect_err("too many").code, 429);
        throttle.admit(later, from, "u").expect("one more");
        throttle.on_failure(later, from, "u");
        assert!(throttle.admit(later, from, "v").is_err());
    }

    #[test]
    fn other_addresses_and_who_is_known_at_this_one_are_not_held_up() {
        let (now, from) = (Instant::now(), address("10.0.0.1"));
        let mut throttle = exhausted(now, "10.0.0.1");
        throttle.on_success(from, "known");
        assert!(throttle.admit(now, from, "known").is_ok());
        assert!(throttle.admit(now, address("10.0.0.2"), "u").is_ok());
    }

    #[test]
    fn one_name_that_fails_all_day_holds_up_nobody_else() {
        let (begin, from, mut throttle) = (Instant::now(), address("10.0.0.1"), Throttle::default());
        let mut tries = 0;
        for now in (0..10_000).map(|tenth| begin + Duration::from_millis(100) * tenth) {
            if throttle.admit(now, from, "outdated").is_ok() {
                throttle.on_failure(now, from, "outdated");
                tries += 1;
            }
            throttle.admit(now, from, "other").expect("not held up");
        }
        assert_eq!(tries, OF_NAME.burst + 99);
    }

    #[test]
    fn a_network_of_ipv6_is_one_address() {
        let now = Instant::now();
        let throttle = exhausted(now, "2001:db8::1");
        assert!(throttle.admit(now, address("2001:db8::2"), "u").is_err());
        assert!(throttle.admit(now, address("2001:db8:0:1::1"), "u").is_ok());
    }
}
