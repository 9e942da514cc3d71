//! NVMe/TCP through two real gateways. `tests/nvme` does the same and more with Linux as the host.

use ashlar_memory_disk::nvme::{Command, Controller};
use ashlar_test_kit::{Cluster, eventually, freeze, kill, signal};
use rustix::process::Signal;
use serde_json::Value;

const HOSTS: [&str; 2] = ["nqn.2026-12.test:a", "nqn.2026-12.test:b"];
const RESERVATION_CONFLICT: u16 = 0x83;

/// A volume that both hosts share. The first path's gateway owns it.
struct Shared {
    cluster: Cluster,
    attached: Value,
}

impl Shared {
    fn new() -> Shared {
        let cluster = Cluster::up(&["--osds", "1", "--gateways", "2"]);
        cluster.ok(&["volume", "create", "v", "--size", "8MiB"]);
        let attach = |host| {
            cluster.json(&["volume", "attach", "v", "--nvme", "--shared", "--gateway", "gateway.1", "--host-nqn", host])
        };
        let [_, attached] = HOSTS.map(attach);
        Shared { cluster, attached }
    }

    fn try_connect(&self, path: usize, host: usize) -> std::io::Result<Controller> {
        let [portal, nqn] = [&self.attached["portals"][path], &self.attached["nqn"]].map(|it| it.as_str().unwrap());
        Controller::connect(portal, nqn, HOSTS[host], true)
    }

    fn connect(&self, path: usize, host: usize) -> Controller {
        self.try_connect(path, host).unwrap()
    }

    fn first_gateway(&self) -> i32 {
        self.cluster.pid("gateway").unwrap()
    }
}

/// Runs a command for which the gateway asks the host to confirm the path.
fn confirm_and_run(host: &mut Controller, command: Command) -> u16 {
    host.io.queue.send(command);
    host.io.flush().unwrap();
    host.answer_event().unwrap();
    host.io.wait().unwrap().status
}

/// A host that has not read the list of changed namespaces gets no further event.
fn wait_for_sectors(host: &mut Controller, sectors: u64) {
    eventually("the namespace has its new size", || {
        let found = host.admin.succeed(Command::identify_namespace()).unwrap().data;
        (found[..8] == sectors.to_le_bytes()).then_some(()).ok_or_else(|| format!("{:?}", &found[..8]))
    });
}

fn write(byte: u8) -> Command {
    Command::write(0, &[byte; 4096])
}

fn read(host: &mut Controller) -> Vec<u8> {
    host.io.succeed(Command::read(0, 4096)).unwrap().data
}

#[test]
fn a_write_in_the_socket_of_a_paused_gateway_never_lands() {
    let shared = Shared::new();
    let [mut first, mut second] = [0, 1].map(|path| shared.connect(path, 0));
    first.io.succeed(write(1)).unwrap();
    freeze(shared.first_gateway());
    first.io.queue.send(write(2));
    first.io.flush().unwrap();
    assert_eq!(confirm_and_run(&mut second, write(2)), 0);
    second.io.succeed(write(3)).unwrap();
    signal(shared.first_gateway(), Signal::CONT);
    assert!(first.io.wait().and_then(|reply| reply.succeeded()).is_err());
    assert_eq!(read(&mut second), [3; 4096]);
}

#[test]
fn a_reservation_survives_the_loss_of_its_gateway() {
    let shared = Shared::new();
    let mut holder = shared.connect(0, 0);
    for command in [Command::register(7), Command::acquire(7, 1), write(1)] {
        holder.io.succeed(command).unwrap();
    }
    kill(shared.first_gateway());
    let mut other = shared.connect(1, 1);
    assert_eq!(confirm_and_run(&mut other, write(2)), RESERVATION_CONFLICT);
    assert_eq!(read(&mut other), [1; 4096]);
    shared.connect(1, 0).io.succeed(write(3)).unwrap();
    assert!(shared.cluster.ok(&["nvme", "reservations"]).contains(HOSTS[0]));
}

#[test]
fn a_detached_host_is_fenced_while_the_other_goes_on() {
    let shared = Shared::new();
    let [mut stays, mut fenced] = [0, 1].map(|host| shared.connect(0, host));
    fenced.io.succeed(write(1)).unwrap();
    shared.cluster.ok(&["volume", "detach", "v", "--host-nqn", HOSTS[1]]);
    assert!(fenced.io.run(write(2)).is_err());
    assert!(shared.try_connect(1, 1).unwrap_err().to_string().contains("0x184"));
    assert_eq!(confirm_and_run(&mut stays, Command::compare(0, &[1; 4096])), 0);
}

#[test]
fn both_paths_follow_a_resize_and_a_restart_keeps_the_data() {
    let shared = Shared::new();
    let mut paths = [0, 1].map(|path| shared.connect(path, 0));
    shared.cluster.ok(&["volume", "extend", "v", "--size", "16MiB"]);
    for host in &mut paths {
        assert_eq!(host.answer_event().unwrap(), 0x04);
        assert_eq!(host.admin.succeed(Command::identify_namespace()).unwrap().data[..8], 32_768u64.to_le_bytes());
    }
    paths[0].io.succeed(Command::write(30_720, &[4; 1 << 20])).unwrap();
    shared.cluster.ok(&["volume", "set", "v", "--size", "4MiB", "--shrink", "--force"]);
    wait_for_sectors(&mut paths[0], 8192);
    shared.cluster.ok(&["volume", "extend", "v", "--size", "16MiB"]);
    wait_for_sectors(&mut paths[0], 32_768);
    paths[0].io.succeed(Command::compare(30_720, &[0; 4096])).unwrap();
    paths[0].io.succeed(Command::write(30_720, &[5; 1 << 20])).unwrap();
    shared.cluster.ok(&["gateway", "restart"]);
    shared.connect(0, 0).io.succeed(Command::compare(30_720, &[5; 1 << 20])).unwrap();
}
