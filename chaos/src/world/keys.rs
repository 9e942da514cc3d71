//! Capabilities: every seed runs with them, and in some they are renewed and expire many times.

use super::World;
use crate::clock::MS;
use ashlar_client::core::ClientLimits;
use ashlar_mds_core::node::NodeConfig;
use ashlar_types::Duration;
use ashlar_types::capability::Secret;
use ashlar_types::rng::Rng;

pub(super) fn client_limits() -> ClientLimits {
    ClientLimits { renewal_spread: Duration::from_millis(400), ..ClientLimits::default() }
}

/// Other bytes for each life of each node.
pub(super) fn entropy(config: &NodeConfig, life: u32) -> Secret {
    let mut rng = Rng::new(config.seed).fork(life.into());
    Secret(std::array::from_fn(|_| rng.next_u64().to_le_bytes()[0]))
}

impl World {
    /// For a third of the nodes. Faults last longer than two such periods, so whoever is cut off comes back with an expired capability.
    pub(super) fn hurry_keys(&mut self, config: &mut NodeConfig) {
        if self.rng.one_in(3) {
            config.key_period = Duration(self.rng.between(300, 2000) * MS);
            // Nodes that disagree turn TLS between hosts on and off with a change of leader. Only shells encrypt.
            config.has_certificates = Some(config.seed.is_multiple_of(2));
        }
    }
}
