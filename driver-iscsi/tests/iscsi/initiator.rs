//! An initiator that may do anything: it writes and reads PDUs, and does only what it is told.

use crate::support::{Running, iqn};
use ashlar_driver_iscsi::protocol::spec::*;
use ashlar_driver_iscsi::protocol::{Algorithm, Bhs, padding};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

#[derive(Debug)]
pub struct Initiator {
    pub socket: TcpStream,
    /// Of the next request that is not immediate.
    pub cmd_sn: u32,
    pub tag: u32,
    pub isid: [u8; 6],
    pub header_digest: bool,
    pub data_digest: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pdu {
    pub header: Bhs,
    pub data: Vec<u8>,
}

impl Pdu {
    /// Class and detail of a login response.
    pub fn login_status(&self) -> u16 {
        assert_eq!(self.header.opcode(), LOGIN_RESPONSE);
        self.header.u16(36)
    }

    /// What was answered to a key.
    pub fn value(&self, key: &str) -> Option<String> {
        let text = String::from_utf8(self.data.clone()).expect("text");
        let mut pairs = text.split('\0').filter_map(|pair| pair.split_once('='));
        pairs.find(|(name, _)| *name == key).map(|(_, value)| value.to_owned())
    }

    /// SCSI status, and the additional sense code if there is one.
    pub fn scsi_status(&self) -> (u8, u16) {
        assert!(matches!(self.header.opcode(), SCSI_RESPONSE | DATA_IN), "{self:?}");
        let code = self.data.get(2 + 12..2 + 14).filter(|_| self.header.opcode() == SCSI_RESPONSE);
        (self.header.0[3], code.map_or(0, |code| u16::from_be_bytes([code[0], code[1]])))
    }

    /// Flags and count.
    pub fn residual(&self) -> (u8, u32) {
        (self.header.flags() & (OVERFLOW | UNDERFLOW), self.header.u32(44))
    }
}

pub fn text(keys: &[(&str, &str)]) -> Vec<u8> {
    keys.iter().flat_map(|(key, value)| format!("{key}={value}\0").into_bytes()).collect()
}

pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold("0x".to_owned(), |text, byte| text + &format!("{byte:02x}"))
}

pub fn bytes(hex: &str) -> Vec<u8> {
    let bytes = (2..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16));
    bytes.collect::<Result<_, _>>().expect("hexadecimal")
}

/// READ (10) and WRITE (10).
pub fn cdb_10(opcode: u8, block: u32, blocks: u16) -> [u8; 16] {
    let mut cdb = [0; 16];
    cdb[0] = opcode;
    cdb[2..6].copy_from_slice(&block.to_be_bytes());
    cdb[7..9].copy_from_slice(&blocks.to_be_bytes());
    cdb
}

pub const READ_10: u8 = 0x28;
pub const WRITE_10: u8 = 0x2a;
pub const TEST_UNIT_READY: [u8; 16] = [0; 16];

/// Login flags: the stage, and the next one with the transit bit.
pub const SECURITY: u8 = 0x00;
pub const OPERATIONAL: u8 = 0x04;
pub const TO_OPERATIONAL: u8 = 0x81;
pub const TO_FULL: u8 = 0x83;

impl Initiator {
    pub fn connect(portal: SocketAddr) -> Initiator {
        let socket = TcpStream::connect(portal).expect("the server listens");
        socket.set_nodelay(true).expect("a socket");
        // Far beyond what any test takes: a hang becomes a failure.
        socket.set_read_timeout(Some(Duration::from_secs(30))).expect("a time-out");
        let isid = [0x80, 0, 0, 0, 0, 1];
        Initiator { socket, cmd_sn: 7, tag: 1, isid, header_digest: false, data_digest: false }
    }

    /// In the full feature phase, with these operational keys, past the first unit attention.
    pub fn log_in(running: &Running, name: &str, isid: u8, keys: &[(&str, &str)]) -> Initiator {
        let mut initiator = Initiator::connect(running.portals[0]);
        initiator.isid[5] = isid;
        let response = initiator.log_in_to(name, keys);
        assert_eq!(response.login_status(), 0, "{response:?}");
        initiator.command(0, 0, TEST_UNIT_READY, &[]);
        assert_eq!(initiator.receive().scsi_status().0, 2, "a new nexus is told so");
        initiator
    }

    pub fn log_in_to(&mut self, name: &str, keys: &[(&str, &str)]) -> Pdu {
        let target = iqn(name);
        let names = [("InitiatorName", "iqn.2026-01.com.example:tester"), ("TargetName", &target)];
        let response = self.login(OPERATIONAL | TO_FULL, &[&names, keys].concat());
        self.header_digest = response.value("HeaderDigest").is_some_and(|digest| digest == "CRC32C");
        self.data_digest = response.value("DataDigest").is_some_and(|digest| digest == "CRC32C");
        response
    }

    /// Passes the security stage as the user of [`crate::support::chap`].
    pub fn authenticate(&mut self, name: &str, secret: &str) {
        self.login(SECURITY, &[("InitiatorName", &iqn("tester")), ("TargetName", &iqn(name)), ("AuthMethod", "CHAP")]);
        let asked = self.login(SECURITY, &[("CHAP_A", "7")]);
        let id = asked.value("CHAP_I").and_then(|id| id.parse().ok()).expect("an id");
        let challenge = bytes(&asked.value("CHAP_C").expect("a challenge"));
        let response = hex(&Algorithm::Sha256.response(id, secret.as_bytes(), &challenge));
        assert_eq!(self.login(TO_OPERATIONAL, &[("CHAP_N", "me"), ("CHAP_R", &response)]).login_status(), 0);
    }

    /// One login request and its response.
    pub fn login(&mut self, flags: u8, keys: &[(&str, &str)]) -> Pdu {
        self.send(self.login_header(flags), &text(keys));
        self.receive()
    }

    pub fn login_header(&self, flags: u8) -> Bhs {
        Bhs::new(LOGIN_REQUEST | IMMEDIATE, flags).with(8, &self.isid).with_u32(16, 77).with_u32(24, self.cmd_sn)
    }

    /// The bytes of a PDU; `DataSegmentLength` and digests are made right.
    pub fn encode(&self, header: Bhs, data: &[u8]) -> Vec<u8> {
        let header = header.with(5, &(data.len() as u32).to_be_bytes()[1..]);
        let mut bytes = header.0.to_vec();
        if self.header_digest {
            bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        }
        let padded = [data, &[0; 3][..padding(data.len())]].concat();
        bytes.extend(&padded);
        if self.data_digest && !data.is_empty() {
            bytes.extend(crc32c::crc32c(&padded).to_le_bytes());
        }
        bytes
    }

    pub fn send(&mut self, header: Bhs, data: &[u8]) {
        let bytes = self.encode(header, data);
        self.socket.write_all(&bytes).expect("the server reads");
    }

    /// `None`: the server has closed the connection.
    pub fn try_receive(&mut self) -> Option<Pdu> {
        let mut header = Bhs([0; BHS_BYTES]);
        self.socket.read_exact(&mut header.0).ok()?;
        let digest = |socket: &mut TcpStream, bytes: &[u8]| {
            let mut digest = [0; 4];
            socket.read_exact(&mut digest).expect("a digest");
            assert_eq!(u32::from_le_bytes(digest), crc32c::crc32c(bytes), "a right digest");
        };
        let is_login = header.opcode() == LOGIN_RESPONSE;
        if self.header_digest && !is_login {
            digest(&mut self.socket, &header.0);
        }
        let length = header.data_bytes();
        let mut data = vec![0; length + padding(length)];
        self.socket.read_exact(&mut data).expect("the server sends whole PDUs");
        if self.data_digest && length > 0 && !is_login {
            digest(&mut self.socket, &data);
        }
        data.truncate(length);
        Some(Pdu { header, data })
    }

    pub fn receive(&mut self) -> Pdu {
        self.try_receive().expect("the server answers")
    }

    /// Waits for the end of the connection; whatever is said before it.
    pub fn is_closed(&mut self) -> bool {
        let mut rest = Vec::new();
        match self.socket.read_to_end(&mut rest) {
            Ok(_) => true,
            Err(error) => error.kind() == std::io::ErrorKind::ConnectionReset,
        }
    }

    fn next_tag(&mut self) -> u32 {
        self.tag += 1;
        self.tag
    }

    pub fn command_header(&mut self, flags: u8, length: u32, cdb: [u8; 16]) -> Bhs {
        let tag = self.next_tag();
        let header = Bhs::new(SCSI_COMMAND, flags).with_u32(16, tag).with_u32(20, length);
        header.with_u32(24, self.cmd_sn).with(32, &cdb)
    }

    /// A SCSI command with the F bit; `flags`: [`READ`], [`WRITE`]. Gives its tag.
    pub fn command(&mut self, flags: u8, length: u32, cdb: [u8; 16], data: &[u8]) -> u32 {
        let header = self.command_header(FINAL | flags, length, cdb);
        self.send(header, data);
        self.cmd_sn = self.cmd_sn.wrapping_add(1);
        self.tag
    }

    pub fn data_out(&mut self, flags: u8, tag: u32, transfer_tag: u32, data_sn: u32, offset: u32, data: &[u8]) {
        let header = Bhs::new(DATA_OUT, flags).with_u32(16, tag).with_u32(20, transfer_tag);
        self.send(header.with_u32(36, data_sn).with_u32(40, offset), data);
    }

    /// An immediate task management request.
    pub fn manage(&mut self, function: u8, referenced: u32, ref_cmd_sn: u32) -> u32 {
        let tag = self.next_tag();
        let header = Bhs::new(TASK_MANAGEMENT_REQUEST | IMMEDIATE, FINAL | function).with_u32(16, tag);
        self.send(header.with_u32(20, referenced).with_u32(24, self.cmd_sn).with_u32(32, ref_cmd_sn), &[]);
        tag
    }

    /// Asks for "All", or for a target by name.
    pub fn send_targets(&mut self, which: &str) {
        let header = Bhs::new(TEXT_REQUEST | IMMEDIATE, FINAL).with_u32(16, 5).with_u32(20, NO_TAG);
        self.send(header.with_u32(24, self.cmd_sn), &text(&[("SendTargets", which)]));
    }

    /// Whether the target answers an immediate ping; it must be the next thing that it says.
    pub fn ping(&mut self) -> Pdu {
        let tag = self.next_tag();
        let header = Bhs::new(NOP_OUT | IMMEDIATE, FINAL).with_u32(16, tag).with_u32(20, NO_TAG);
        self.send(header.with_u32(24, self.cmd_sn), b"ping!");
        let pong = self.receive();
        assert_eq!((pong.header.opcode(), pong.header.initiator_task_tag()), (NOP_IN, tag), "{pong:?}");
        assert_eq!(pong.data, b"ping!");
        pong
    }
}
