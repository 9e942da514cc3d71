//! A turn of Ashlar: one cluster, and the rows that use its transport.

use super::Bench;
use super::plan::{Row, Transport, Turn};
use super::qemu;
use super::results::{Results, System};
use crate::client::{Client, Fio};
use crate::cluster::{Cluster, set_config_key};
use crate::error::BenchError;
use crate::initiator::{Driver, Iscsi, Nvme, Virtio};
use crate::library::{self, Library};
use crate::measure;
use ashlar_test_kit::process::Daemon;
use std::path::Path;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);

pub fn run(
    bench: &Bench,
    turn: &Turn,
    binary: &Path,
    transport: Transport,
    results: &mut Results,
) -> Result<(), BenchError> {
    let up = if transport == Transport::Unix { Cluster::up_with } else { Cluster::up_over_tcp };
    let cluster = up(bench.sandbox, binary, bench.disks, &["--wipe".to_owned()])?;
    let bytes = bench.settings.volume_bytes;
    let create =
        |volume, pool| cluster.ashlar(&["volume", "create", volume, "--size", &bytes.to_string(), "--pool", pool]);
    create("replicated", "default")?;
    for row in bench.plan.rows().filter(|row| row.transport() == transport) {
        // The released versions have neither NVMe/TCP nor polling.
        if matches!(row, Row::Nvme | Row::Polling) && turn.system() != System::Ashlar && bench.plan.only.is_empty() {
            continue;
        }
        let volume = if row == Row::Ec { "coded" } else { "replicated" };
        if row == Row::Ec {
            cluster.ashlar(&["pool", "create", "ec", "--ec", "2+1", "--failure-domain", "osd"])?;
            create(volume, "ec")?;
        }
        if row == Row::Polling {
            set_config_key(&cluster.folder().join("gateway/config.toml"), "poll_microseconds", "500")?;
            cluster.process("gateway")?.kill();
            Cluster::up(bench.sandbox, binary, bench.disks)?;
        }
        cluster.wait_in_sync(TIMEOUT)?;
        library::wait_for_usual_primaries(cluster.mds())?;
        let mut library = Library::attach(cluster.mds(), volume, None)?.paying(bench.surcharge);
        measure::fill(&mut library, false)?;
        if matches!(row, Row::Library | Row::Ec) {
            bench.measure(turn, row, &mut library, &cluster.daemons(), results)?;
            library.detach()?;
        } else {
            library.detach()?;
            let mut daemons = cluster.daemons();
            let own = daemons.len();
            let mut client = front_end(bench, &cluster, row, volume, &mut daemons)?;
            bench.measure(turn, row, &mut *client, &daemons, results)?;
            drop(client);
            daemons[own..].iter().filter_map(Daemon::open).for_each(|helper| helper.kill());
            cluster.ashlar(&["volume", "detach", volume])?;
        }
        // A degraded cluster writes fewer copies, and would look faster.
        cluster.wait_in_sync(Duration::ZERO)?;
    }
    cluster.destroy()
}

/// Attaches the volume to the gateway and connects the row's client. Adds the processes between them to `daemons`.
fn front_end(
    bench: &Bench,
    cluster: &Cluster,
    row: Row,
    volume: &str,
    daemons: &mut Vec<Daemon>,
) -> Result<Box<dyn Client>, BenchError> {
    let bytes = bench.settings.volume_bytes;
    let attach = |options: &[&str]| cluster.ashlar(&[&["volume", "attach", volume], options].concat());
    let text = |reply: &serde_json::Value, key: &str| {
        reply[key].as_str().map(str::to_owned).ok_or_else(|| BenchError::Output {
            command: "ashlar volume attach".to_owned(),
            reason: format!("{key} is missing in {reply}"),
        })
    };
    Ok(match row {
        Row::VhostUser | Row::Polling => {
            let socket = text(&attach(&["--vhost-user"])?, "vhost_user_socket")?;
            Box::new(Driver::new(Virtio::connect(Path::new(&socket)), bytes)?.paying(bench.surcharge))
        }
        Row::QemuNbd => {
            let (daemon, socket) = qemu::over_nbd(cluster, volume)?;
            daemons.push(daemon);
            Box::new(Driver::new(Virtio::connect_to_qemu(&socket), bytes)?.paying(bench.surcharge))
        }
        // The benchmark's initiators cannot authenticate, which affects only the login.
        Row::Iscsi => {
            let reply = attach(&["--iscsi", "--open"])?;
            Box::new(
                Driver::new(Iscsi::login(&text(&reply, "portal")?, &text(&reply, "target")?), bytes)?
                    .paying(bench.surcharge),
            )
        }
        Row::Nvme => {
            let reply = attach(&["--nvme", "--open"])?;
            let portal = reply["portals"][0].as_str().unwrap_or_default();
            Box::new(Driver::new(Nvme::connect(portal, &text(&reply, "nqn")?), bytes)?.paying(bench.surcharge))
        }
        Row::Nbd => {
            let engine = measure::nbd_device(&measure::attach_nbd(cluster, volume)?);
            Box::new(Fio::new(cluster.sandbox(), &engine, bytes))
        }
        Row::Library | Row::Ec => unreachable!("these rows use no gateway"),
    })
}
