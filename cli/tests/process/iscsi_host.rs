//! A host with a path to each of two gateways, for what no tool of this machine does: it reserves the disk, and goes on at the other gateway when one gives no
//! answer. One command at a time.

use ashlar_driver_iscsi::protocol::spec::*;
use ashlar_driver_iscsi::protocol::{Bhs, padding};
use serde_json::Value;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

const READ_CAPACITY_10: u8 = 0x25;
const READ_10: u8 = 0x28;
const WRITE_10: u8 = 0x2a;
const GOOD: u8 = 0x00;
pub const RESERVATION_CONFLICT: u8 = 0x18;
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

struct Session {
    socket: TcpStream,
    cmd_sn: u32,
}

struct Answer {
    status: u8,
    data: Vec<u8>,
}

fn transfer(opcode: u8, block: u32) -> [u8; 16] {
    const SECTORS: u8 = 8;
    let mut cdb = [0; 16];
    cdb[0] = opcode;
    cdb[2..6].copy_from_slice(&(block * u32::from(SECTORS)).to_be_bytes());
    cdb[8] = SECTORS;
    cdb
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

    fn until_answered(&mut self, mut attempt: impl FnMut(&mut Host) -> Option<Answer>) -> (u8, Vec<u8>) {
        let begun = Instant::now();
        loop {
            if let Some(Answer { status, data }) = attempt(self) {
                return (status, data);
            }
            assert!(begun.elapsed() < PATIENCE, "{} gets no answer", self.name);
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// `None`: to be tried again, here or at the other gateway.
    fn try_at(&mut self, path: usize, cdb: [u8; 16], data: &[u8], length: u32) -> Option<Answer> {
        let mut session = match self.sessions[path].take() {
            Some(session) => session,
            None => Session::open(&self.portals.lock().expect("not poisoned")[path].clone(), &self.name, &self.target)
                .ok()?,
        };
        let answer = session.command(cdb, data, length).ok()?;
        // Else its last command may still be carried out: what the target does with it then is what is tested.
        self.sessions[path] = Some(session);
        matches!(answer.status, GOOD | RESERVATION_CONFLICT).then_some(answer)
    }
}

impl Session {
    fn open(portal: &str, name: &str, target: &str) -> io::Result<Session> {
        let socket = TcpStream::connect(portal)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(SILENCE_MAX))?;
        let mut session = Session { socket, cmd_sn: 1 };
        let keys = format!("InitiatorName={name}\0TargetName={target}\0");
        // From operational negotiation to the full feature phase.
        let header = Bhs::new(LOGIN_REQUEST | IMMEDIATE, 0x87).with(8, &[0x80, 0, 0, 0, 0, 1]);
        session.send(header.with_u32(16, 1).with_u32(24, session.cmd_sn), keys.as_bytes())?;
        let (answer, _) = session.receive()?;
        match (answer.opcode(), answer.u16(36)) {
            (LOGIN_RESPONSE, 0) => Ok(session),
            _ => Err(io::ErrorKind::PermissionDenied.into()),
        }
    }

    fn send(&mut self, header: Bhs, data: &[u8]) -> io::Result<()> {
        let length = u32::try_from(data.len()).expect("short").to_be_bytes();
        let bytes = [&header.with(5, &length[1..]).0[..], data, &[0; 3][..padding(data.len())]].concat();
        self.socket.write_all(&bytes)
    }

    fn receive(&mut self) -> io::Result<(Bhs, Vec<u8>)> {
        let mut header = Bhs([0; BHS_BYTES]);
        self.socket.read_exact(&mut header.0)?;
        let length = header.data_bytes();
        let mut data = vec![0; length + padding(length)];
        self.socket.read_exact(&mut data)?;
        data.truncate(length);
        Ok((header, data))
    }

    /// `data`: what is sent; `length`: how much is to be read.
    fn command(&mut self, cdb: [u8; 16], data: &[u8], length: u32) -> io::Result<Answer> {
        let (direction, expected) = match (data.len(), length) {
            (0, 0) => (0, 0),
            (0, length) => (READ, length),
            (sent, _) => (WRITE, u32::try_from(sent).expect("short")),
        };
        let tag = self.cmd_sn;
        let header = Bhs::new(SCSI_COMMAND, FINAL | direction).with_u32(16, tag).with_u32(20, expected);
        self.send(header.with_u32(24, self.cmd_sn).with(32, &cdb), data)?;
        self.cmd_sn += 1;
        let mut read = Vec::new();
        loop {
            let (answer, data) = self.receive()?;
            match answer.opcode() {
                NOP_IN if answer.target_transfer_tag() != NO_TAG => {
                    let pong = Bhs::new(NOP_OUT | IMMEDIATE, FINAL).with_u32(16, NO_TAG);
                    self.send(pong.with_u32(20, answer.target_transfer_tag()).with_u32(24, self.cmd_sn), &[])?;
                }
                DATA_IN => {
                    read.extend(data);
                    if answer.flags() & STATUS != 0 {
                        return Ok(Answer { status: answer.0[3], data: read });
                    }
                }
                SCSI_RESPONSE => return Ok(Answer { status: answer.0[3], data: read }),
                ASYNC_MESSAGE | NOP_IN => {}
                _ => return Err(io::ErrorKind::InvalidData.into()),
            }
        }
    }
}
