//! The order in which a restart in place brings clients to rest. Whoever is at rest waits for all the others, so the slow ones go first,
//! while the others are still served (docs/decisions/066-restart-in-place.md).

use crate::clients::Clients;
use crate::ublk::Devices;
use crate::vhost::{Left, Sockets};
use ashlar_driver_nbd::{Handover, Server};
use ashlar_types::DiskName;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// A volume is slow if what it has under way takes longer: a quarter of the pause that a guest may see.
const QUICK: Duration = Duration::from_millis(50);
const LOOK_INTERVAL: Duration = Duration::from_millis(2);
/// Backlogs come to rest in one round unless one is so many times another.
const ALIKE_RATIO: u64 = 8;
/// What has less is not slow for its size, and counts as this.
const LIGHT_BYTES: u64 = 1 << 20;
/// Few, since the volumes of the first are waiting.
const ROUNDS_MAX: usize = 4;
/// None begins after this. One does after a round that has waited in vain: others may have met the same hung disk meanwhile.
const ROUNDS_TIME: Duration = crate::serve::SHUTDOWN_GRACE.saturating_add(Duration::from_secs(1));

/// `end_targets` closes the connections of iSCSI and NVMe/TCP, which cannot be handed over.
pub async fn all(
    clients: &Clients,
    nbd: &Server,
    vhost: &mut Sockets,
    devices: &Devices,
    end_targets: impl Future<Output = ()>,
) -> (Handover, Vec<Left>) {
    nbd.prepare_hand_over().await;
    let (began, mut resting) = (Instant::now(), BTreeSet::new());
    tokio::join!(round(clients, nbd, vhost, devices, &mut resting), end_targets);
    for _ in (1..ROUNDS_MAX).take_while(|_| began.elapsed() < ROUNDS_TIME) {
        if !round(clients, nbd, vhost, devices, &mut resting).await {
            break;
        }
    }
    let is_running = |name: &DiskName| !resting.contains(&name.to_string());
    let (mut handover, sockets, ()) = tokio::join!(nbd.hand_over(), vhost.hand_over(), devices.pause(is_running));
    // The parcel has one count for both protocols.
    handover.lost += vhost.lost;
    (handover, sockets)
}

/// Says whether any further volume was slow.
async fn round(
    clients: &Clients,
    nbd: &Server,
    vhost: &mut Sockets,
    devices: &Devices,
    resting: &mut BTreeSet<String>,
) -> bool {
    let Some(slow) = heaviest(find_slow(clients, resting).await) else { return false };
    tracing::info!(
        volumes = ?slow,
        "the restart is waiting for in-flight requests of slow volumes; other volumes are still served"
    );
    let is_slow = |name: &DiskName| slow.contains(&name.to_string());
    tokio::join!(vhost.park(is_slow), devices.pause(is_slow), nbd.park_exports(&slow));
    resting.extend(slow);
    true
}

/// With their backlogs in bytes. What a resting volume still has under way, nobody waits for.
async fn find_slow(clients: &Clients, resting: &BTreeSet<String>) -> BTreeMap<String, u64> {
    let began = Instant::now();
    loop {
        let mut backlogs = clients.backlogs(began);
        backlogs.retain(|name, _| !resting.contains(name));
        if backlogs.is_empty() || began.elapsed() >= QUICK {
            return backlogs;
        }
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
}

/// The others may be slow only because these keep the OSDs busy, and would wait for them much longer than for themselves.
fn heaviest(mut backlogs: BTreeMap<String, u64>) -> Option<BTreeSet<String>> {
    let least = backlogs.values().max()? / ALIKE_RATIO;
    backlogs.retain(|_, bytes| LIGHT_BYTES.max(*bytes) >= least);
    Some(backlogs.into_keys().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn first_of(backlogs: &[(&str, u64)]) -> Vec<String> {
        heaviest(backlogs.iter().map(|(name, bytes)| (name.to_string(), *bytes)).collect())
            .into_iter()
            .flatten()
            .collect()
    }

    #[test]
    fn a_volume_that_is_slow_beside_much_larger_backlogs_is_served_on() {
        assert_eq!(first_of(&[("a", 4096), ("b", 1 << 30), ("c", 32 << 20), ("d", 1 << 29)]), ["b", "d"]);
    }

    #[test]
    fn small_backlogs_come_to_rest_together() {
        assert_eq!(first_of(&[("a", 0), ("b", 4096), ("c", 2 << 20)]), ["a", "b", "c"]);
    }
}
