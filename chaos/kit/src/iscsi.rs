//! An iSCSI initiator (RFC 7143) for what no installed one does on demand: it reserves disks, and holds back or abandons
//! its writes. It sends all data as immediate data, and uses no digests.

use ashlar_driver_iscsi::protocol::spec::*;
use ashlar_driver_iscsi::protocol::{Bhs, padding};
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

// Flags of a login request.
pub const STAY_IN_SECURITY_STAGE: u8 = 0x00;
pub const TO_OPERATIONAL_STAGE: u8 = 0x81;
pub const TO_FULL_FEATURE_PHASE: u8 = 0x87;

// SCSI operation codes.
pub const READ_10: u8 = 0x28;
pub const WRITE_10: u8 = 0x2a;

// SCSI statuses.
pub const GOOD: u8 = 0x00;
pub const RESERVATION_CONFLICT: u8 = 0x18;
pub const TASK_SET_FULL: u8 = 0x28;

#[derive(Debug)]
pub struct Session {
    pub socket: TcpStream,
    isid: u8,
    /// The next CmdSN, which is also that command's tag.
    cmd_sn: u32,
}

#[derive(Debug)]
pub struct Reply {
    pub status: u8,
    pub data: Vec<u8>,
}

/// Returns the CDB of a READ (10) or a WRITE (10).
pub fn transfer(opcode: u8, sector: u32, sectors: u16) -> [u8; 16] {
    let mut cdb = [0; 16];
    cdb[0] = opcode;
    cdb[2..6].copy_from_slice(&sector.to_be_bytes());
    cdb[7..9].copy_from_slice(&sectors.to_be_bytes());
    cdb
}

/// `isid` is the last byte of the session's id.
pub fn login_header(flags: u8, isid: u8) -> Bhs {
    Bhs::new(LOGIN_REQUEST | IMMEDIATE, flags).with(8, &[0x80, 0, 0, 0, 0, isid]).with_u32(16, 1).with_u32(24, 1)
}

fn pdu(header: Bhs, data: &[u8]) -> Vec<u8> {
    [&header.with_u32(4, data.len() as u32).0[..], data, &[0; 3][..padding(data.len())]].concat()
}

impl Session {
    /// Connects without logging in. Each read and write of the socket fails after `timeout`.
    pub fn connect(portal: &str, isid: u8, timeout: Duration) -> io::Result<Session> {
        let socket = TcpStream::connect(portal)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(timeout))?;
        socket.set_write_timeout(Some(timeout))?;
        Ok(Session { socket, isid, cmd_sn: 1 })
    }

    /// Logs in without authentication.
    pub fn log_in(mut self, initiator: &str, target: &str) -> io::Result<Session> {
        self.login_step(TO_FULL_FEATURE_PHASE, &format!("InitiatorName={initiator}\0TargetName={target}\0"))?;
        Ok(self)
    }

    /// Sends one login request, and returns the keys of the response.
    pub fn login_step(&mut self, flags: u8, keys: &str) -> io::Result<String> {
        self.socket.write_all(&pdu(login_header(flags, self.isid), keys.as_bytes()))?;
        let (response, keys) = self.receive()?;
        match (response.opcode(), response.u16(36)) {
            (LOGIN_RESPONSE, 0) => String::from_utf8(keys).map_err(io::Error::other),
            (opcode, status) => Err(io::Error::other(format!("opcode {opcode:#x}, login status {status:#x}"))),
        }
    }

    /// Returns the PDU of the next command, which writes `data` or else reads `read_bytes`. The caller must send it.
    pub fn encode(&mut self, cdb: [u8; 16], data: &[u8], read_bytes: u32) -> Vec<u8> {
        let (direction, expected) = match (data.len(), read_bytes) {
            (0, 0) => (0, 0),
            (0, _) => (READ, read_bytes),
            (sent, _) => (WRITE, u32::try_from(sent).expect("short")),
        };
        let header = Bhs::new(SCSI_COMMAND, FINAL | direction).with_u32(16, self.cmd_sn).with_u32(20, expected);
        let header = header.with_u32(24, self.cmd_sn).with(32, &cdb);
        self.cmd_sn += 1;
        pdu(header, data)
    }

    /// Sends a command without waiting for its reply.
    pub fn send(&mut self, cdb: [u8; 16], data: &[u8], read_bytes: u32) -> io::Result<()> {
        let bytes = self.encode(cdb, data, read_bytes);
        self.socket.write_all(&bytes)
    }

    /// Sends a command, and waits for the next reply.
    pub fn run(&mut self, cdb: [u8; 16], data: &[u8], read_bytes: u32) -> io::Result<Reply> {
        self.send(cdb, data, read_bytes)?;
        let mut read = Vec::new();
        loop {
            let (header, segment) = self.receive()?;
            match header.opcode() {
                DATA_IN => read.extend(segment),
                SCSI_RESPONSE => {}
                _ => return Err(io::ErrorKind::InvalidData.into()),
            }
            if header.opcode() == SCSI_RESPONSE || header.flags() & STATUS != 0 {
                return Ok(Reply { status: header.0[3], data: read });
            }
        }
    }

    /// Returns the next PDU that answers a request. Answers the target's pings meanwhile, because a gateway that takes a
    /// volume over holds commands until then.
    pub fn receive(&mut self) -> io::Result<(Bhs, Vec<u8>)> {
        loop {
            let mut header = Bhs([0; BHS_BYTES]);
            self.socket.read_exact(&mut header.0)?;
            let length = header.data_bytes();
            let mut data = vec![0; length + padding(length)];
            self.socket.read_exact(&mut data)?;
            data.truncate(length);
            match header.opcode() {
                NOP_IN if header.target_transfer_tag() != NO_TAG => self.nop(NO_TAG, header.target_transfer_tag())?,
                NOP_IN if header.initiator_task_tag() == NO_TAG => {}
                ASYNC_MESSAGE => {}
                _ => return Ok((header, data)),
            }
        }
    }

    /// Disconnects once the target has read all commands. Returns the statuses of those that had ended.
    pub fn close(mut self) -> io::Result<Vec<u8>> {
        self.nop(self.cmd_sn, NO_TAG)?;
        let mut statuses = Vec::new();
        loop {
            let (header, _) = self.receive()?;
            if header.opcode() == NOP_IN {
                break;
            }
            statuses.push(header.0[3]);
        }
        // A new login would wait for the commands of a session whose end the target has not seen.
        self.socket.shutdown(Shutdown::Write)?;
        self.socket.read_to_end(&mut Vec::new())?;
        Ok(statuses)
    }

    fn nop(&mut self, task_tag: u32, transfer_tag: u32) -> io::Result<()> {
        let header = Bhs::new(NOP_OUT | IMMEDIATE, FINAL).with_u32(16, task_tag).with_u32(20, transfer_tag);
        self.socket.write_all(&header.with_u32(24, self.cmd_sn).0)
    }
}
