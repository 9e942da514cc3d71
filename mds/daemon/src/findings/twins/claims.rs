//! Decides which machine may act as each daemon (R17). It does no I/O, and counts only the seconds in which this leader
//! ran.

use ashlar_health::findings::Whereabouts;
use ashlar_types::control::ControlError;
use ashlar_wire_control::Machine;
use std::collections::BTreeMap;

/// Another machine takes over after the holder has been silent for so long. It is the time that daemons get to find a
/// new leader.
const SILENCE_SECONDS: u64 = 10;
/// It must also have asked in so many seconds of that silence. After an outage that has hit both, the holder thus need
/// not be the first to return.
const UNOPPOSED_SECONDS: u64 = 3;
/// A holder that is heard this long after another machine has first asked is alive; its request was not merely late.
const OVERLAP_SECONDS: u64 = 2;
/// A daemon that is refused, or its successor, asks again well within this time.
const WAITING_KEPT_SECONDS: u64 = 15;
const CLAIM_KEPT_SECONDS: u64 = 3600;
const CLAIMS_MAX: usize = 65_536;
/// For each daemon. Further machines wait without being named.
const WAITING_MAX: usize = 8;

/// Whether a request shows that the daemon runs on the sender's machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    Run,
    /// Commands send such requests too, as do gateways within other programs.
    Act,
    /// The daemon's last report. Its successor need not wait, unless a twin does.
    Stop,
    /// From a process that has found its twin, and only wants to be named.
    StandBy,
}

#[derive(Default)]
pub(super) struct Claims {
    now: u64,
    by_daemon: BTreeMap<String, Claim>,
}

struct Claim {
    holder: Machine,
    heard: u64,
    waiting: Vec<Waiting>,
}

struct Waiting {
    machine: Machine,
    since: u64,
    heard: u64,
    /// The seconds in which it has asked since the holder was last heard.
    unopposed: u64,
}

impl Claims {
    /// Continues with the claims that earlier leaders have stored. Each holder counts as just heard (N3).
    pub(super) fn restore(stored: Vec<(String, Whereabouts)>) -> Claims {
        let claims = stored.into_iter().map(|(daemon, Whereabouts { machine, address, .. })| {
            (daemon, Claim { holder: Machine { id: machine, address }, heard: 0, waiting: Vec::new() })
        });
        Claims { now: 0, by_daemon: claims.collect() }
    }

    pub(super) fn on_second(&mut self) {
        self.now += 1;
        let now = self.now;
        self.by_daemon.retain(|_, claim| {
            claim.waiting.retain(|waiting| now - waiting.heard < WAITING_KEPT_SECONDS);
            now - claim.heard < CLAIM_KEPT_SECONDS
        });
    }

    /// Refuses a request in the name of `daemon` while that may be running on another machine.
    pub(super) fn admit(&mut self, daemon: &str, from: &Machine, purpose: Purpose) -> Result<(), ControlError> {
        let now = self.now;
        let Some(claim) = self.by_daemon.get_mut(daemon) else {
            if purpose == Purpose::Run && self.by_daemon.len() < CLAIMS_MAX {
                let claim = Claim { holder: from.clone(), heard: now, waiting: Vec::new() };
                self.by_daemon.insert(daemon.to_owned(), claim);
            }
            return if purpose == Purpose::StandBy { Err(ControlError::Busy) } else { Ok(()) };
        };
        if !claim.holder.is_same_as(from) {
            let silence = now - claim.heard;
            let (since, unopposed) = claim.wait(from, now).ok_or(ControlError::Busy)?;
            if silence < UNOPPOSED_SECONDS && claim.heard >= since + OVERLAP_SECONDS {
                return Err(ControlError::Unavailable(format!(
                    "{daemon} is already running at {}, so its twin at {} is refused; see \"Cloned hosts\" in \
                     docs/guide/hosts.md",
                    claim.holder.address, from.address
                )));
            }
            if silence < SILENCE_SECONDS || unopposed < UNOPPOSED_SECONDS {
                return Err(ControlError::Busy);
            }
        }
        if purpose == Purpose::StandBy {
            return Err(ControlError::Busy);
        }
        if purpose == Purpose::Stop && claim.waiting.is_empty() {
            self.by_daemon.remove(daemon);
        } else if purpose == Purpose::Run {
            claim.holder.clone_from(from);
            claim.heard = now;
            claim.waiting.retain(|waiting| !waiting.machine.is_same_as(from));
            for waiting in &mut claim.waiting {
                waiting.unopposed = 0;
            }
        }
        Ok(())
    }

    pub(super) fn whereabouts(&self) -> impl Iterator<Item = (&str, Whereabouts)> {
        self.by_daemon.iter().map(|(daemon, Claim { holder, heard, waiting })| {
            let twins = waiting.iter().filter(|waiting| *heard >= waiting.since + OVERLAP_SECONDS);
            let twins = twins.map(|twin| twin.machine.address).collect();
            (daemon.as_str(), Whereabouts { machine: holder.id.clone(), address: holder.address, twins })
        })
    }
}

impl Claim {
    /// Notes a request of another machine. Returns since when that waits, and in how many seconds it was unopposed.
    fn wait(&mut self, from: &Machine, now: u64) -> Option<(u64, u64)> {
        let is_known = self.waiting.iter().any(|waiting| waiting.machine.is_same_as(from));
        if !is_known && self.waiting.len() < WAITING_MAX {
            self.waiting.push(Waiting { machine: from.clone(), since: now, heard: now, unopposed: 1 });
        }
        let waiting = self.waiting.iter_mut().find(|waiting| waiting.machine.is_same_as(from))?;
        waiting.unopposed += u64::from(waiting.heard < now);
        waiting.heard = now;
        Some((waiting.since, waiting.unopposed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAEMON: &str = "gateway.g";

    fn machine(id: &str, last_byte: u8) -> Machine {
        Machine { id: id.to_owned(), address: [10, 0, 0, last_byte].into() }
    }

    /// Lets `machines` ask in turn once a second, and counts how often each is admitted.
    fn pass<const N: usize>(claims: &mut Claims, seconds: u64, machines: [&Machine; N]) -> [u64; N] {
        let mut admitted = [0; N];
        for _ in 0..seconds {
            claims.on_second();
            for (count, from) in admitted.iter_mut().zip(machines) {
                *count += u64::from(claims.admit(DAEMON, from, Purpose::Run).is_ok());
            }
        }
        admitted
    }

    fn twins(claims: &Claims) -> Vec<String> {
        claims.whereabouts().flat_map(|(_, found)| found.twins).map(|address| address.to_string()).collect()
    }

    #[test]
    fn a_clone_is_refused_and_named_for_as_long_as_both_run() {
        let (mut claims, original, clone) = (Claims::default(), machine("a", 3), machine("b", 4));
        assert_eq!(pass(&mut claims, 100, [&original, &clone]), [100, 0]);
        let refusal = claims.admit(DAEMON, &clone, Purpose::Act).unwrap_err().to_string();
        assert!(refusal.contains("10.0.0.3") && refusal.contains("10.0.0.4"), "{refusal}");
        assert_eq!(twins(&claims), ["10.0.0.4"]);
        pass(&mut claims, WAITING_KEPT_SECONDS, [&original]);
        assert!(twins(&claims).is_empty());
    }

    #[test]
    fn a_restart_a_reboot_and_a_new_address_do_not_wait_and_let_no_clone_in() {
        let (mut claims, clone) = (Claims::default(), machine("b", 4));
        for original in [machine("a", 3), machine("a", 3), machine("rebooted", 3), machine("rebooted", 5)] {
            assert_eq!(pass(&mut claims, 5, [&original, &clone]), [5, 0]);
            assert_eq!(pass(&mut claims, SILENCE_SECONDS - 1, [&clone]), [0]);
        }
    }

    #[test]
    fn a_clean_stop_frees_the_name_unless_a_twin_waits_and_a_process_that_stands_by_never_gets_it() {
        let (mut claims, original, other) = (Claims::default(), machine("a", 3), machine("b", 4));
        pass(&mut claims, 1, [&original]);
        claims.admit(DAEMON, &original, Purpose::Stop).unwrap();
        assert_eq!(pass(&mut claims, 3, [&other, &original]), [3, 0]);
        claims.admit(DAEMON, &other, Purpose::Stop).unwrap();
        for _ in 0..2 * SILENCE_SECONDS {
            claims.on_second();
            assert!(claims.admit(DAEMON, &original, Purpose::StandBy).is_err());
        }
        assert_eq!(pass(&mut claims, 1, [&other]), [1]);
    }

    #[test]
    fn a_clone_that_got_in_stays_until_it_is_silent_itself() {
        let (mut claims, original, clone) = (Claims::default(), machine("a", 3), machine("b", 4));
        pass(&mut claims, 1, [&original]);
        assert_eq!(pass(&mut claims, SILENCE_SECONDS, [&clone]), [1]);
        assert!(twins(&claims).is_empty(), "a daemon that has moved is no twin");
        assert_eq!(pass(&mut claims, 100, [&original, &clone]), [0, 100]);
        assert_eq!(twins(&claims), ["10.0.0.3"]);
        assert_eq!(pass(&mut claims, SILENCE_SECONDS, [&original]), [1]);
    }

    #[test]
    fn the_holder_need_not_be_first_at_a_new_leader_or_after_an_outage() {
        let (mut claims, original, clone) = (Claims::default(), machine("a", 3), machine("b", 4));
        pass(&mut claims, 1, [&original]);
        let mut claims = Claims::restore(claims.whereabouts().map(|(name, found)| (name.to_owned(), found)).collect());
        assert_eq!(pass(&mut claims, SILENCE_SECONDS - 1, [&clone]), [0]);
        assert_eq!(pass(&mut claims, 1, [&original]), [1]);
        pass(&mut claims, 600, []);
        assert_eq!(pass(&mut claims, UNOPPOSED_SECONDS - 1, [&clone]), [0]);
        assert_eq!(pass(&mut claims, 5, [&original, &clone]), [5, 0]);
    }

    #[test]
    fn a_gateway_that_never_registers_claims_nothing() {
        let mut claims = Claims::default();
        assert!([machine("a", 3), machine("b", 4)].iter().all(|from| claims.admit(DAEMON, from, Purpose::Act).is_ok()));
        assert_eq!(claims.whereabouts().count(), 0);
    }
}
