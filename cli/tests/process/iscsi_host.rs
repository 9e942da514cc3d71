//! A host with a path to each of two gateways, for what no tool of this machine does: it reserves the disk, and goes on at the other gateway when one gives no
//! answer. One command at a time.

use ashlar_test_kit::iscsi::{GOOD, READ_10, RESERVATION_CONFLICT, Reply, Session, WRITE_10};
use serde_json::Value;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

const READ_CAPACITY_10: u8 = 0x25;
pub const BLOCK: usize = 4096;
/// A gateway that is stopped is given up then.
const SILENCE_MAX: Duration = Duration::from_secs(2);
/// Gateways are started again, and the metadata service answers in the end.
const PATIENCE: Duration = Duration::from_secs(60);

/// Where both gateways are now: one that was started again may have another port.
pub type Portals = Arc<Mutex<[String; 2]>>;

/// The target's name, and its portals, of what `attach` has said.
pub fn both_ways(attached: &Value) -> (String, Portals) {
    let text = |value: &Value| value.as_str().expect("a text").to_owned();
    let portals = [0, 1].map(|path| text(&attached["portals"][path]));
    (text(&attached["target"]), Arc::new(Mutex::new(portals)))
}

pub struct Host {
    name: String,
    target: String,
    portals: Portals,
    /// The path in use.
    path: usize,
    sessions: [Option<Session>; 2],
}

fn transfer(opcode: u8, block: u32) -> [u8; 16] {
    ashlar_test_kit::iscsi::transfer(opcode, block * 8, 8)
}

impl Host {
    pub fn new(name: &str, target: &str, portals: &Portals) -> Host {
        let name = format!("iqn.2026-12.example:{name}");
        Host { name, target: target.to_owned(), portals: portals.clone(), path: 0, sessions: [None, None] }
    }

    /// GOOD or RESERVATION CONFLICT, and what was read; by any path.
    pub fn ask(&mut self, cdb: [u8; 16], data: &[u8], length: u32) -> (u8, Vec<u8>) {
        self.until_answered(|host| {
            let answer = host.try_at(host.path, cdb, data, length);
            if answer.is_none() {
                host.path = 1 - host.path;
            }
            answer
        })
    }

    /// GOOD or RESERVATION CONFLICT.
    pub fn write(&mut self, block: u32, byte: u8) -> u8 {
        self.ask(transfer(WRITE_10, block), &[byte; BLOCK], 0).0
    }

    pub fn read(&mut self, block: u32) -> Vec<u8> {
        let (status, data) = self.ask(transfer(READ_10, block), &[], BLOCK as u32);
        assert_eq!(status, GOOD);
        data
    }

    /// Tries once by each path. Whether one of them says that it was done.
    pub fn can_write(&mut self, block: u32, byte: u8) -> bool {
        let answers = [0, 1].map(|path| self.try_at(path, transfer(WRITE_10, block), &[byte; BLOCK], 0));
        answers.iter().flatten().any(|answer| answer.status == GOOD)
    }

    /// By this one.
    pub fn ask_at(&mut self, path: usize, cdb: [u8; 16], data: &[u8]) -> u8 {
        self.until_answered(|host| host.try_at(path, cdb, data, 0)).0
    }

    /// Like [`Host::write`], but never tries the other path.
    pub fn write_at(&mut self, path: usize, block: u32, byte: u8) -> u8 {
        self.ask_at(path, transfer(WRITE_10, block), &[byte; BLOCK])
    }

    /// Like [`Host::read`], but never tries the other path.
    pub fn read_at(&mut self, path: usize, block: u32) {
        let (status, _) = self.until_answered(|host| host.try_at(path, transfer(READ_10, block), &[], BLOCK as u32));
        assert_eq!(status, GOOD);
    }

    /// Uses this path from now on, as long as it answers.
    pub fn prefer(&mut self, path: usize) {
        self.path = path;
    }

    /// The size in bytes that READ CAPACITY (10) reports on this path.
    pub fn capacity_at(&mut self, path: usize) -> u64 {
        let mut cdb = [0; 16];
        cdb[0] = READ_CAPACITY_10;
        let (_, data) = self.until_answered(|host| host.try_at(path, cdb, &[], 8));
        (u64::from(u32::from_be_bytes(*data.first_chunk().expect("the last sector"))) + 1) * 512
    }

    fn until_answered(&mut self, mut attempt: impl FnMut(&mut Host) -> Option<Reply>) -> (u8, Vec<u8>) {
        let begun = Instant::now();
        loop {
            if let Some(Reply { status, data }) = attempt(self) {
                return (status, data);
            }
            assert!(begun.elapsed() < PATIENCE, "{} gets no answer", self.name);
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// `None`: to be tried again, here or at the other gateway.
    fn try_at(&mut self, path: usize, cdb: [u8; 16], data: &[u8], length: u32) -> Option<Reply> {
        let mut session = match self.sessions[path].take() {
            Some(session) => session,
            None => {
                let portal = self.portals.lock().expect("not poisoned")[path].clone();
                Session::connect(&portal, 1, SILENCE_MAX).ok()?.log_in(&self.name, &self.target).ok()?
            }
        };
        let answer = session.run(cdb, data, length).ok()?;
        // Else its last command may still be carried out: what the target does with it then is what is tested.
        self.sessions[path] = Some(session);
        matches!(answer.status, GOOD | RESERVATION_CONFLICT).then_some(answer)
    }
}
