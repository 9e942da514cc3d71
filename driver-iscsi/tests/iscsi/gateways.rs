//! One disk behind two gateways, of which one has it at a time.

mod secrets;

use crate::initiator::*;
use crate::support::{MIB, chap, iqn};
use ashlar_driver_iscsi::protocol::Bhs;
use ashlar_driver_iscsi::protocol::spec::*;
use ashlar_driver_iscsi::scsi::{self, Identity, KeepError, Naa, PortGroup, Reservations, TargetPort};
use ashlar_driver_iscsi::{
    Access, Names, Opened, Refusal, Server, Settings, TargetEntry, Targets, TargetsFuture, Tenure,
};
use ashlar_memory_disk::{Completing, MemoryDevice, until};
use ashlar_types::{BlockDevice, BlockError, BlockRequest, Completions, DeviceInfo};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::runtime::Runtime;
use tokio::sync::Semaphore;

const GOOD: (u8, u16) = (0, 0);
const CONFLICT: u8 = 0x18;
const STATE_CHANGED: (u8, u16) = (2, 0x2a06);
const UNIT_RESET: (u8, u16) = (2, 0x2903);
const PREEMPTED: (u8, u16) = (2, 0x2a05);
const SECTOR: u32 = 512;
const WRITE_AND_VERIFY_10: u8 = 0x2e;

/// What the gateways share.
struct Cluster {
    device: Arc<MemoryDevice>,
    state: Mutex<State>,
    /// Each move of the disk needs a permit.
    moves: Semaphore,
}

#[derive(Default)]
struct State {
    owner: usize,
    tenure: u64,
    kept: Reservations,
    is_deleted: bool,
    /// How often the disk was detached, and attached anew.
    lives: u64,
    /// It is for others now.
    is_closed: bool,
    secret: Option<&'static str>,
}

impl Cluster {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("not poisoned")
    }

    fn opened(self: &Arc<Self>, gateway: usize) -> Opened {
        let state = self.state();
        let access = |port| match port == state.owner {
            true => scsi::Access::ActiveOptimized,
            false => scsi::Access::ActiveNonOptimized,
        };
        let group = |port: usize| {
            let id = port as u16 + 1;
            PortGroup { id, access: access(port), ports: vec![TargetPort(id)] }
        };
        let identity = Identity {
            naa: Naa([0x60; 16]),
            serial: "1".to_owned(),
            target_name: iqn("disk"),
            groups: vec![group(0), group(1)],
        };
        let tenure = Tenure { number: state.tenure, is_here: state.owner == gateway };
        let device = Arc::new(Reach { cluster: self.clone(), gateway, tenure: state.tenure, life: state.lives });
        Opened { device, identity, reservations: state.kept.clone(), tenure: Some(tenure) }
    }
}

/// The disk as a gateway reaches it in one tenure, and not after it.
struct Reach {
    cluster: Arc<Cluster>,
    gateway: usize,
    tenure: u64,
    life: u64,
}

impl BlockDevice for Reach {
    fn info(&self) -> DeviceInfo {
        self.cluster.device.info()
    }

    fn submit(&self, request: BlockRequest, completions: &Arc<dyn Completions>) {
        let state = self.cluster.state();
        match (state.owner, state.tenure, state.lives) == (self.gateway, self.tenure, self.life) {
            true => self.cluster.device.submit(request, completions),
            false => completions.complete(request.tag, Err(BlockError::Fenced)),
        }
    }
}

struct Gateway {
    cluster: Arc<Cluster>,
    own: usize,
}

impl Targets for Gateway {
    fn list<'a>(&'a self, _: &'a str) -> TargetsFuture<'a, Vec<TargetEntry>> {
        Box::pin(async { Vec::new() })
    }

    fn access<'a>(&'a self, _: &'a Names) -> TargetsFuture<'a, Result<Access, Refusal>> {
        let is_closed = self.cluster.state().is_closed;
        let access = self.cluster.state().secret.map_or(Access::Free, chap);
        Box::pin(async move { if is_closed { Err(Refusal::NotAuthorized) } else { Ok(access) } })
    }

    fn open<'a>(&'a self, _: &'a str) -> TargetsFuture<'a, Result<Opened, Refusal>> {
        Box::pin(async { Ok(self.cluster.opened(self.own)) })
    }

    fn keep<'a>(
        &'a self,
        _: &'a str,
        tenure: Option<u64>,
        reservations: Reservations,
    ) -> TargetsFuture<'a, Result<(), KeepError>> {
        let mut state = self.cluster.state();
        let is_over = tenure.is_some_and(|tenure| (state.owner, state.tenure) != (self.own, tenure));
        let kept = match (is_over, reservations.revision == state.kept.revision + 1) {
            (true, _) => Err(KeepError::Unavailable),
            (_, false) => Err(KeepError::Stale(Box::new(state.kept.clone()))),
            _ => {
                state.kept = reservations;
                Ok(())
            }
        };
        Box::pin(async { kept })
    }

    fn take<'a>(&'a self, _: &'a str) -> TargetsFuture<'a, Result<Opened, Refusal>> {
        Box::pin(async {
            self.cluster.moves.acquire().await.expect("never closed").forget();
            {
                let mut state = self.cluster.state();
                if state.is_deleted {
                    return Err(Refusal::NotFound);
                }
                if state.owner != self.own {
                    (state.owner, state.tenure) = (self.own, state.tenure + 1);
                }
            }
            Ok(self.cluster.opened(self.own))
        })
    }

    fn confirm<'a>(&'a self, _: &'a str, tenure: u64) -> TargetsFuture<'a, Result<Option<Reservations>, Refusal>> {
        let state = self.cluster.state();
        let is_here = (state.owner, state.tenure) == (self.own, tenure);
        let word = is_here.then(|| state.kept.clone());
        Box::pin(async { Ok(word) })
    }

    fn reservations<'a>(&'a self, _: &'a str) -> TargetsFuture<'a, Result<Reservations, Refusal>> {
        let kept = self.cluster.state().kept.clone();
        Box::pin(async { Ok(kept) })
    }
}

struct Running {
    cluster: Arc<Cluster>,
    servers: Vec<Server>,
    portals: Vec<SocketAddr>,
    runtime: Runtime,
}

impl Running {
    /// The first gateway has the disk.
    fn new(completing: Completing, moves: usize) -> Running {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
        let runtime = runtime.expect("a runtime");
        let device = MemoryDevice::new(MIB, false, completing);
        let cluster = Arc::new(Cluster { device, state: Mutex::default(), moves: Semaphore::new(moves) });
        let (mut servers, mut portals) = (Vec::new(), Vec::new());
        for own in [0, 1] {
            let gateway = Arc::new(Gateway { cluster: cluster.clone(), own });
            let server = Server::new(gateway, Settings::default());
            let any = "127.0.0.1:0".parse().expect("an address");
            portals.push(runtime.block_on(server.listen(any, own as u16 + 1)).expect("a free port"));
            servers.push(server);
        }
        Running { cluster, servers, portals, runtime }
    }

    fn log_in(&self, gateway: usize, isid: u8) -> Initiator {
        let mut initiator = Initiator::connect(self.portals[gateway]);
        initiator.isid[5] = isid;
        assert_eq!(initiator.log_in_to("disk", &[]).login_status(), 0);
        assert_eq!(initiator.status_of(TEST_UNIT_READY, &[]).0, 2, "a new nexus is told so");
        initiator
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        for server in &self.servers {
            self.runtime.block_on(server.shutdown());
        }
    }
}

impl Initiator {
    /// The next that isn't a ping; those are answered.
    fn receive_alive(&mut self) -> Pdu {
        loop {
            let pdu = self.receive();
            if !self.answers(&pdu) {
                return pdu;
            }
        }
    }

    /// Whether it was a ping, which then is answered.
    fn answers(&mut self, pdu: &Pdu) -> bool {
        let is_ping = pdu.header.opcode() == NOP_IN && pdu.header.initiator_task_tag() == NO_TAG;
        if is_ping {
            let pong = Bhs::new(NOP_OUT | IMMEDIATE, FINAL).with_u32(16, NO_TAG);
            self.send(pong.with_u32(20, pdu.header.target_transfer_tag()).with_u32(24, self.cmd_sn), &[]);
        }
        is_ping
    }

    /// Of a command that writes `data`, or neither reads nor writes.
    fn status_of(&mut self, cdb: [u8; 16], data: &[u8]) -> (u8, u16) {
        self.command(if data.is_empty() { 0 } else { WRITE }, data.len() as u32, cdb, data);
        self.receive_alive().scsi_status()
    }

    fn write(&mut self, block: u32, byte: u8) -> (u8, u16) {
        self.status_of(cdb_10(WRITE_10, block, 1), &[byte; SECTOR as usize])
    }

    /// Has all commands of all hosts ended; gives the response.
    fn reset(&mut self) -> u8 {
        let tag = self.manage(LOGICAL_UNIT_RESET, NO_TAG, 0);
        let response = self.receive_alive();
        assert_eq!((response.header.opcode(), response.header.initiator_task_tag()), (TASK_MANAGEMENT_RESPONSE, tag));
        response.header.0[2]
    }

    fn read(&mut self, block: u32) -> u8 {
        self.command(READ, SECTOR, cdb_10(READ_10, block, 1), &[]);
        let answer = self.receive_alive();
        assert_eq!(answer.scsi_status(), GOOD);
        answer.data[0]
    }
}

/// PERSISTENT RESERVE OUT: its service action, with keys.
fn reserve_out(initiator: &mut Initiator, action: u8, key: u8, new_key: u8) -> (u8, u16) {
    let (mut cdb, mut parameters) = ([0; 16], [0; 24]);
    (cdb[0], cdb[1], cdb[2], cdb[8]) = (0x5f, action, 0x01, 24); // write exclusive
    (parameters[7], parameters[15]) = (key, new_key);
    initiator.status_of(cdb, &parameters)
}

#[test]
fn a_command_brings_the_disk_to_its_gateway() {
    let running = Running::new(Completing::AtOnce, 100);
    let [mut first, mut second] = [0, 1].map(|gateway| running.log_in(gateway, 1));
    assert_eq!(first.write(0, 1), GOOD);
    assert_eq!(second.read(0), 1);
    assert_eq!(running.cluster.state().owner, 1);
    assert_eq!(second.write(0, 2), GOOD);
    // It learns with this command that it has lost the disk.
    assert_eq!(first.write(1, 3), GOOD);
    assert_eq!((first.read(0), first.read(1), running.cluster.state().owner), (2, 3, 0));
}

#[test]
fn asking_about_the_path_leaves_the_disk_where_it_is() {
    let running = Running::new(Completing::AtOnce, 0);
    let mut second = running.log_in(1, 1);
    let mut report_groups = [0; 16];
    (report_groups[0], report_groups[1], report_groups[9]) = (0xa3, 0x0a, 64);
    let inquiry = [0x12, 0, 0, 0, 64, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    assert_eq!(second.status_of(TEST_UNIT_READY, &[]), GOOD);
    for (cdb, length) in [(report_groups, 64), (inquiry, 64)] {
        second.command(READ, length, cdb, &[]);
        assert_eq!(second.receive_alive().scsi_status(), GOOD);
    }
    assert_eq!(running.cluster.state().owner, 0);
}

#[test]
fn a_command_of_an_initiator_that_gives_no_sign_of_life_is_not_carried_out() {
    let running = Running::new(Completing::AtOnce, 0);
    let [mut first, mut second] = [0, 1].map(|gateway| running.log_in(gateway, 1));
    // This one's gateway is slow, and it gives up: it sends the write on its other path, and overwrites it there.
    second.command(WRITE, SECTOR, cdb_10(WRITE_10, 0, 1), &[1; SECTOR as usize]);
    assert_eq!((first.write(0, 1), first.write(0, 2)), (GOOD, GOOD));
    running.cluster.moves.add_permits(1);
    let ping = second.receive();
    assert_eq!((ping.header.opcode(), running.cluster.state().owner), (NOP_IN, 1));
    assert_eq!(running.cluster.device.contents(0, 1), [2]);
    drop(second);
    until("the session has ended", || running.servers[1].connections() == 0);
    assert_eq!(running.cluster.device.contents(0, 1), [2]);
}

#[test]
fn what_was_under_way_when_the_disk_went_begins_again_when_it_is_back() {
    let running = Running::new(Completing::AtOnce, 100);
    let [mut first, mut second] = [0, 1].map(|gateway| running.log_in(gateway, 1));
    // Its data come when the disk is gone.
    let write = first.command(WRITE, SECTOR, cdb_10(WRITE_10, 0, 1), &[]);
    let transfer_tag = first.receive().header.target_transfer_tag();
    assert_eq!(second.write(0, 2), GOOD);
    first.data_out(FINAL, write, transfer_tag, 0, 0, &[1; SECTOR as usize]);
    assert_eq!(running.cluster.device.contents(0, 1), [2]);
    assert_eq!(first.receive_alive().scsi_status(), GOOD);
    assert_eq!((running.cluster.device.contents(0, 1), running.cluster.state().owner), (vec![1], 0));
}

#[test]
fn a_command_that_had_done_a_part_of_its_work_is_to_be_sent_again() {
    let running = Running::new(Completing::WhenReleased, 100);
    let device = running.cluster.device.clone();
    let [mut first, mut second] = [0, 1].map(|gateway| running.log_in(gateway, 1));
    first.command(WRITE, SECTOR, cdb_10(WRITE_AND_VERIFY_10, 0, 1), &[1; SECTOR as usize]);
    until("the write is at the device", || device.waiting() == 1);
    second.command(WRITE, SECTOR, cdb_10(WRITE_10, 1, 1), &[2; SECTOR as usize]);
    let ping = second.receive();
    assert!(second.answers(&ping));
    until("the other write is there too", || device.waiting() == 2);
    device.release();
    assert_eq!(second.receive_alive().scsi_status(), GOOD);
    assert_eq!(first.receive_alive().scsi_status(), STATE_CHANGED, "it could not read what it had written");
}

#[test]
fn hosts_at_different_gateways_both_get_on() {
    let running = Running::new(Completing::Later { seed: 1 }, 100_000);
    let rounds = 40;
    std::thread::scope(|scope| {
        for gateway in [0, 1] {
            let mut initiator = running.log_in(gateway, 1);
            scope.spawn(move || {
                for round in 0..rounds {
                    let blocks = 0..4;
                    for block in blocks.clone() {
                        let (at, data) = (8 * (2 * block + gateway as u32), [round; SECTOR as usize]);
                        initiator.command(WRITE, SECTOR, cdb_10(WRITE_10, at, 1), &data);
                    }
                    blocks.for_each(|_| assert_eq!(initiator.receive_alive().scsi_status(), GOOD));
                }
            });
        }
    });
    let last = (0..8).map(|block| running.cluster.device.contents(8 * u64::from(SECTOR) * block, 1)[0]);
    assert!(last.into_iter().all(|byte| byte == rounds - 1));
}

#[test]
fn a_reservation_made_at_one_gateway_holds_at_the_other() {
    let running = Running::new(Completing::AtOnce, 100);
    let [mut first, mut second] = [0, 1].map(|gateway| running.log_in(gateway, 1));
    let (register, reserve, release) = (0, 1, 2);
    assert_eq!(reserve_out(&mut first, register, 0, 7), GOOD);
    assert_eq!(reserve_out(&mut first, reserve, 7, 0), GOOD);
    assert_eq!(second.write(0, 1).0, CONFLICT);
    assert_eq!(running.cluster.device.contents(0, 1), [0]);
    // The second one has the disk now and knows of the reservation; it is released behind its back.
    assert_eq!(reserve_out(&mut first, release, 7, 0), GOOD);
    let mut status = second.write(0, 1);
    while status.0 == 2 {
        status = second.write(0, 1); // unit attentions
    }
    assert_eq!(status, GOOD);
}

#[test]
fn hosts_at_both_gateways_are_told_of_a_reset_as_soon_as_they_look() {
    let running = Running::new(Completing::AtOnce, 100);
    let mut paths = [0, 1].map(|gateway| running.log_in(gateway, 1));
    // The first gateway has the disk; then the second one takes it for its reset, and the first doesn't know.
    for by in [0, 1] {
        assert_eq!(paths[by].reset(), FUNCTION_COMPLETE);
        for path in &mut paths {
            assert_eq!([0; 2].map(|_| path.status_of(TEST_UNIT_READY, &[])), [UNIT_RESET, GOOD]);
        }
    }
}

#[test]
fn what_had_come_before_a_reset_at_the_other_gateway_is_not_carried_out() {
    let running = Running::new(Completing::AtOnce, 100);
    let [mut first, mut second] = [0, 1].map(|gateway| running.log_in(gateway, 1));
    let writes = [0, 8].map(|block| first.command(WRITE, SECTOR, cdb_10(WRITE_10, block, 1), &[]));
    let transfer_tags = writes.map(|_| first.receive().header.target_transfer_tag());
    assert_eq!(second.reset(), FUNCTION_COMPLETE);
    for (write, transfer_tag) in writes.into_iter().zip(transfer_tags) {
        first.data_out(FINAL, write, transfer_tag, 0, 0, &[1; SECTOR as usize]);
    }
    assert_eq!([0; 2].map(|_| first.receive_alive().scsi_status()), [UNIT_RESET; 2]);
    assert_eq!(running.cluster.device.contents(0, 8192), [0; 8192]);
    assert_eq!(first.write(0, 1), GOOD);
}

#[test]
fn a_host_learns_of_a_lost_registration_without_taking_the_disk() {
    let running = Running::new(Completing::AtOnce, 100);
    let [mut first, mut second] = [0, 1].map(|gateway| running.log_in(gateway, 1));
    let (register, reserve, preempt) = (0, 1, 4);
    assert_eq!(reserve_out(&mut second, register, 0, 8), GOOD);
    assert_eq!((reserve_out(&mut first, register, 0, 7), reserve_out(&mut first, reserve, 7, 0)), (GOOD, GOOD));
    assert_eq!(reserve_out(&mut first, preempt, 7, 8), GOOD);
    assert_eq!(second.status_of(TEST_UNIT_READY, &[]), PREEMPTED);
    assert_eq!((second.status_of(TEST_UNIT_READY, &[]), running.cluster.state().owner), (GOOD, 0));
}

#[test]
fn a_host_writes_nothing_to_what_was_detached_and_attached_for_another_one() {
    for gateway in [0, 1] {
        let running = Running::new(Completing::AtOnce, 100);
        let mut initiator = running.log_in(gateway, 1);
        {
            let mut state = running.cluster.state();
            (state.lives, state.is_closed) = (1, true);
        }
        initiator.command(WRITE, SECTOR, cdb_10(WRITE_10, 0, 1), &[1; SECTOR as usize]);
        assert!(initiator.is_closed());
        assert_eq!(running.cluster.device.contents(0, 1), [0]);
    }
}

#[test]
fn a_host_that_may_no_longer_use_the_disk_does_not_take_it_from_the_others() {
    let running = Running::new(Completing::AtOnce, 100);
    let mut second = running.log_in(1, 1);
    running.cluster.state().is_closed = true;
    second.command(WRITE, SECTOR, cdb_10(WRITE_10, 0, 1), &[1; SECTOR as usize]);
    assert!(second.is_closed());
    assert_eq!(running.cluster.state().owner, 0);
}

#[test]
fn a_session_ends_when_the_volume_is_at_no_gateway() {
    let running = Running::new(Completing::AtOnce, 100);
    let mut second = running.log_in(1, 1);
    running.cluster.state().is_deleted = true;
    second.command(WRITE, SECTOR, cdb_10(WRITE_10, 0, 1), &[1; SECTOR as usize]);
    assert!(second.is_closed());
}
