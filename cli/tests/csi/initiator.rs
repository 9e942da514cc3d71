//! A node's iSCSI session, opened with nothing but the publish context.

use crate::support::tools::wait_until;
use ashlar_csi::Connection;
use ashlar_driver_iscsi::protocol::Bhs;
use ashlar_driver_iscsi::protocol::spec::*;
use sha2::{Digest, Sha256};
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);
const STAY_IN_SECURITY_STAGE: u8 = 0x00;
const TO_OPERATIONAL_STAGE: u8 = 0x81;
const TO_FULL_FEATURE_PHASE: u8 = 0x87;
const CHAP_SHA_256: u8 = 7;
const READ_10: u8 = 0x28;
const WRITE_10: u8 = 0x2a;
const SECTOR: usize = 512;

pub struct Initiator {
    socket: TcpStream,
    commands: u32,
}

impl Initiator {
    pub fn log_in(connection: &Connection, path: usize) -> io::Result<Initiator> {
        let socket = TcpStream::connect(&connection.target.portals[path])?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        socket.set_nodelay(true)?;
        let mut session = Initiator { socket, commands: 0 };
        let mut step = |flags: u8, keys: &str| {
            let header = Bhs::new(LOGIN_REQUEST | IMMEDIATE, flags).with(8, &[0x80, 0, 0, 0, 0, 1]);
            let (response, keys) = session.exchange(&pdu(header.with_u32(24, 1), keys.as_bytes()))?;
            match response.u16(36) {
                0 => Ok(String::from_utf8(keys).unwrap()),
                status => Err(io::Error::other(format!("login status {status:#x}"))),
            }
        };
        let (user, target) = (&connection.chap_user, &connection.target.name);
        step(STAY_IN_SECURITY_STAGE, &format!("InitiatorName={user}\0TargetName={target}\0AuthMethod=CHAP\0"))?;
        let challenge = step(STAY_IN_SECURITY_STAGE, &format!("CHAP_A={CHAP_SHA_256}\0"))?;
        let response = chap_response(&challenge, &connection.chap_secret);
        step(TO_OPERATIONAL_STAGE, &format!("CHAP_N={user}\0CHAP_R=0x{response}\0"))?;
        step(TO_FULL_FEATURE_PHASE, "")?;
        Ok(session)
    }

    /// Logs in again if need be, as initiators do: a gateway ends all sessions when it finds a volume attached anew.
    pub fn open(connection: &Connection) -> Initiator {
        let mut sessions = (0..3).map(|_| Initiator::log_in(connection, 0).unwrap());
        sessions.find_map(|mut session| session.try_read().is_ok().then_some(session)).unwrap()
    }

    fn exchange(&mut self, bytes: &[u8]) -> io::Result<(Bhs, Vec<u8>)> {
        self.socket.write_all(bytes)?;
        let mut header = Bhs([0; BHS_BYTES]);
        self.socket.read_exact(&mut header.0)?;
        let mut data = vec![0; header.data_bytes().next_multiple_of(4)];
        self.socket.read_exact(&mut data)?;
        match header.opcode() {
            // A gateway that takes the volume over holds commands until its ping is answered.
            NOP_IN if header.target_transfer_tag() != NO_TAG => {
                let pong = Bhs::new(NOP_OUT | IMMEDIATE, FINAL).with_u32(16, NO_TAG).with_u32(24, self.commands + 1);
                self.exchange(&pong.with_u32(20, header.target_transfer_tag()).0)
            }
            NOP_IN | ASYNC_MESSAGE => self.exchange(&[]),
            _ => Ok((header, data)),
        }
    }

    /// A command for the first sector.
    fn command(&mut self, direction: u8, opcode: u8, data: &[u8]) -> Vec<u8> {
        self.commands += 1;
        let header = Bhs::new(SCSI_COMMAND, FINAL | direction).with_u32(16, self.commands).with_u32(20, SECTOR as u32);
        pdu(header.with_u32(24, self.commands).with(32, &[opcode, 0, 0, 0, 0, 0, 0, 0, 1]), data)
    }

    /// Sends a write without its last byte. The result sends that, and says whether the write succeeded.
    pub fn begin_write(&mut self, byte: u8) -> impl FnOnce() -> bool {
        let bytes = self.command(WRITE, WRITE_10, &[byte; SECTOR]);
        let sent = self.socket.write_all(&bytes[..bytes.len() - 1]);
        let is_good = |(reply, _): (Bhs, _)| reply.opcode() == SCSI_RESPONSE && reply.u16(2) == 0;
        move || sent.and_then(|()| self.exchange(&[byte])).is_ok_and(is_good)
    }

    /// Tries several times, because a unit attention fails one command.
    pub fn can_write(&mut self, byte: u8) -> bool {
        (0..5).any(|_| self.begin_write(byte)())
    }

    pub fn write(&mut self, byte: u8) {
        wait_until("cannot write", TIMEOUT, || self.can_write(byte).then_some(()).ok_or("refused".into()));
    }

    pub fn read(&mut self) -> u8 {
        self.try_read().unwrap()
    }

    fn try_read(&mut self) -> io::Result<u8> {
        let mut reply = Err(io::ErrorKind::TimedOut.into());
        wait_until("cannot read", TIMEOUT, || {
            let command = self.command(READ, READ_10, &[]);
            reply = self.exchange(&command);
            match &reply {
                Ok((header, sense)) if header.opcode() != DATA_IN => Err(format!("{sense:x?}")),
                _ => Ok(()),
            }
        });
        let (_, sector) = reply?;
        assert_eq!(sector, [sector[0]; SECTOR]);
        Ok(sector[0])
    }
}

fn pdu(header: Bhs, data: &[u8]) -> Vec<u8> {
    let mut bytes = [&header.with_u32(4, data.len() as u32).0, data].concat();
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    bytes
}

fn chap_response(keys: &str, secret: &str) -> String {
    let value = |key: &str| keys.split('\0').find_map(|pair| pair.strip_prefix(key)).unwrap();
    let mut input = vec![value("CHAP_I=").parse::<u8>().unwrap()];
    input.extend(secret.bytes());
    let hex = value("CHAP_C=0x");
    input.extend((0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()));
    Sha256::digest(input).iter().map(|byte| format!("{byte:02x}")).collect()
}
