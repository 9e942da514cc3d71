//! Two small clusters that are paired for mirroring.

use ashlar_test_kit::{Cluster, free_address};

pub const SMALL: &[&str] = &["--osds", "1"];

/// Each cluster knows the other by the name of its field.
#[derive(Debug)]
pub struct Sites {
    pub east: Cluster,
    pub west: Cluster,
}

impl Sites {
    pub fn up() -> Sites {
        Sites::with(SMALL, SMALL)
    }

    /// Takes the options of each side's `ashlar up`.
    pub fn with(east: &[&str], west: &[&str]) -> Sites {
        let (east, west) = std::thread::scope(|scope| {
            let west = scope.spawn(|| site(west));
            (site(east), west.join().expect("west starts"))
        });
        pair(&east, &west);
        Sites { east, west }
    }
}

/// Starts a cluster that has a mirror endpoint and no peer.
pub fn site(options: &[&str]) -> Cluster {
    Cluster::up(&[options, &["--mirror-listen", &free_address()]].concat())
}

pub fn pair(east: &Cluster, west: &Cluster) {
    west.ok(&["mirror", "peer", "add", "east", &east.ok(&["mirror", "peer", "token", "west"])]);
}

/// The address on which a cluster listens for its peers.
pub fn endpoint(cluster: &Cluster) -> String {
    cluster.read_toml("api/config.toml")["mirror"]["listen"].as_str().expect("an address").to_owned()
}
