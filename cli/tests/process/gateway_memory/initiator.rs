//! Enough of an iSCSI initiator to abandon its writes, which no real one does on demand. The numbers are RFC 7143's.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};

pub const GOOD: u8 = 0;
pub const TASK_SET_FULL: u8 = 0x28;
const NOP_IN: u8 = 0x20;
const SCSI_RESPONSE: u8 = 0x21;
const LOGIN_RESPONSE: u8 = 0x23;
const NO_TAG: [u8; 4] = [0xff; 4];

type Header = [u8; 48];

pub struct Initiator {
    socket: TcpStream,
    /// The next CmdSN, which is also the command's tag.
    number: u32,
}

fn header(opcode: u8, flags: u8, data_bytes: usize, number: u32) -> Header {
    let mut header = [0; 48];
    (header[0], header[1]) = (opcode, flags);
    for (at, value) in [(4, data_bytes as u32), (16, number), (24, number)] {
        header[at..at + 4].copy_from_slice(&value.to_be_bytes());
    }
    header
}

/// Asks to go from the operational stage to the full feature phase.
pub fn login_header(isid: u8, data_bytes: usize) -> Header {
    let mut header = header(0x43, 0x87, data_bytes, 1);
    (header[8], header[13]) = (0x80, isid);
    header
}

impl Initiator {
    /// Returns once the unit attentions of a new session are cleared.
    pub fn log_in(socket: TcpStream, target: &str, isid: u8) -> Initiator {
        let mut initiator = Initiator { socket, number: 1 };
        let keys = format!("InitiatorName=iqn.2026-12.example:me\0TargetName={target}\0");
        initiator.send(login_header(isid, keys.len()), keys.as_bytes());
        let response = initiator.receive();
        assert_eq!((response[0], response[36], response[37]), (LOGIN_RESPONSE, 0, 0));
        let is_ready = (0..8).any(|_| {
            // TEST UNIT READY is all zeroes.
            initiator.command(0x81, [0; 16], &[]);
            initiator.status() == GOOD
        });
        assert!(is_ready, "the unit is not ready");
        initiator
    }

    /// Sends a WRITE (10) with up to 64 KiB of immediate data, and does not wait.
    pub fn write(&mut self, sector: u32, data: &[u8]) {
        let mut cdb = [0; 16];
        cdb[0] = 0x2a;
        cdb[2..6].copy_from_slice(&sector.to_be_bytes());
        cdb[7..9].copy_from_slice(&((data.len() / 512) as u16).to_be_bytes());
        self.command(0xa1, cdb, data);
    }

    /// Waits for the next command to end.
    pub fn status(&mut self) -> u8 {
        let response = self.receive();
        assert_eq!(response[0], SCSI_RESPONSE);
        response[3]
    }

    /// Disconnects once the target has read all commands. Returns the statuses of those that had ended.
    pub fn close(mut self) -> Vec<u8> {
        let mut ping = header(0x40, 0x80, 0, self.number);
        ping[20..24].copy_from_slice(&NO_TAG);
        self.send(ping, &[]);
        let responses = std::iter::repeat_with(|| self.receive()).take_while(|response| response[0] != NOP_IN);
        let statuses = responses.map(|response| response[3]).collect();
        // A new login would wait for the commands of a session whose end the target has not seen.
        self.socket.shutdown(Shutdown::Write).expect("connected");
        self.socket.read_to_end(&mut Vec::new()).expect("the target closes too");
        statuses
    }

    fn command(&mut self, flags: u8, cdb: [u8; 16], data: &[u8]) {
        let mut header = header(0x01, flags, data.len(), self.number);
        header[20..24].copy_from_slice(&(data.len() as u32).to_be_bytes());
        header[32..].copy_from_slice(&cdb);
        self.number += 1;
        self.send(header, data);
    }

    fn send(&mut self, header: Header, data: &[u8]) {
        let mut pdu = [&header[..], data].concat();
        pdu.resize(pdu.len().next_multiple_of(4), 0);
        self.socket.write_all(&pdu).expect("the target reads");
    }

    /// Drops the PDU's data, and answers the target's pings.
    fn receive(&mut self) -> Header {
        loop {
            let mut received = [0; 48];
            self.socket.read_exact(&mut received).expect("the target answers");
            let data_bytes = u32::from_be_bytes([0, received[5], received[6], received[7]]) as usize;
            self.socket.read_exact(&mut vec![0; data_bytes.next_multiple_of(4)]).expect("a whole PDU");
            if received[0] != NOP_IN || received[16..20] != NO_TAG {
                return received;
            }
            let mut answer = header(0x40, 0x80, 0, self.number);
            answer[8..24].copy_from_slice(&received[8..24]);
            self.send(answer, &[]);
        }
    }
}
