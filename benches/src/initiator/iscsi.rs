//! An iSCSI initiator (RFC 7143) that reads and writes LUN 0, without authentication, digests or error recovery.
//!
//! `qemu-img bench` has no random offsets and `iscsi-perf` no writes, and neither reports latency percentiles.

use super::{BUFFER_BYTES, DEPTH_MAX, Initiator, Request, SECTOR_BYTES};
use std::collections::VecDeque;
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);
/// Holds a full queue of small requests, while a segment of 256 KiB bypasses it.
const SOCKET_BUFFER_BYTES: usize = 192 << 10;
const OFFERS: &str = "InitiatorName=iqn.2026-12.io.ashlar:bench\0SessionType=Normal\0\
    MaxRecvDataSegmentLength=262144\0MaxBurstLength=1048576\0FirstBurstLength=65536\0";

// Opcodes (11.2.1.2).
const NOP_OUT: u8 = 0x00;
const SCSI_COMMAND: u8 = 0x01;
const LOGIN_REQUEST: u8 = 0x03;
const DATA_OUT: u8 = 0x05;
const NOP_IN: u8 = 0x20;
const SCSI_RESPONSE: u8 = 0x21;
const LOGIN_RESPONSE: u8 = 0x23;
const DATA_IN: u8 = 0x25;
const R2T: u8 = 0x31;
const IMMEDIATE: u8 = 0x40;

// Flags.
const FINAL: u8 = 0x80;
const READ: u8 = 0x40;
const WRITE: u8 = 0x20;
const SIMPLE_TASK: u8 = 0x01;
const HAS_STATUS: u8 = 0x01;
const OPERATIONAL_TO_FULL_FEATURE: u8 = 0x87;

// Offsets of header fields. Their meaning depends on the opcode.
const DATA_SEGMENT_LENGTH: usize = 4;
const ISID: usize = 8;
const TASK_TAG: usize = 16;
const TRANSFER_TAG: usize = 20;
const EXPECTED_LENGTH: usize = 20;
const CMD_SN: usize = 24;
const STAT_SN: usize = 24;
const EXP_STAT_SN: usize = 28;
const MAX_CMD_SN: usize = 32;
const CDB: usize = 32;
const LOGIN_STATUS: usize = 36;
const DATA_SN: usize = 36;
const BUFFER_OFFSET: usize = 40;
const DESIRED_LENGTH: usize = 44;

const RANDOM_ISID: u32 = 0x8000_0001;
const NO_TAG: u32 = u32::MAX;
const READ_16: u8 = 0x88;
const WRITE_16: u8 = 0x8a;
const GOOD: u8 = 0;

/// A basic header segment.
#[derive(Clone, Copy)]
struct Header([u8; 48]);

impl Header {
    fn new(opcode: u8, flags: u8) -> Header {
        Header([0; 48]).with(0, u32::from_be_bytes([opcode, flags, 0, 0]))
    }

    fn with(mut self, field: usize, value: u32) -> Header {
        self.0[field..field + 4].copy_from_slice(&value.to_be_bytes());
        self
    }

    fn get(&self, field: usize) -> u32 {
        u32::from_be_bytes(*self.0[field..].first_chunk().expect("a field of the header"))
    }

    fn opcode(&self) -> u8 {
        self.0[0] & 0x3f
    }

    fn flags(&self) -> u8 {
        self.0[1]
    }

    fn scsi_status(&self) -> Option<u8> {
        let has_status = self.opcode() == SCSI_RESPONSE || (self.opcode() == DATA_IN && self.flags() & HAS_STATUS != 0);
        has_status.then_some(self.0[3])
    }

    fn data_len(&self) -> usize {
        self.get(DATA_SEGMENT_LENGTH) as usize & 0xff_ffff
    }
}

/// Framing and sequence numbers.
#[derive(Debug)]
struct Connection {
    reader: BufReader<TcpStream>,
    writer: BufWriter<TcpStream>,
    cmd_sn: u32,
    max_cmd_sn: u32,
    exp_stat_sn: u32,
}

impl Connection {
    fn open(portal: &str) -> io::Result<Connection> {
        let socket = TcpStream::connect(portal)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        socket.set_write_timeout(Some(TIMEOUT))?;
        let reader = BufReader::with_capacity(SOCKET_BUFFER_BYTES, socket.try_clone()?);
        let writer = BufWriter::with_capacity(SOCKET_BUFFER_BYTES, socket);
        Ok(Connection { reader, writer, cmd_sn: 0, max_cmd_sn: 0, exp_stat_sn: 0 })
    }

    fn is_window_open(&self) -> bool {
        self.max_cmd_sn.wrapping_sub(self.cmd_sn).cast_signed() >= 0
    }

    fn send(&mut self, header: Header, data: &[u8]) -> io::Result<()> {
        let mut header = header.with(DATA_SEGMENT_LENGTH, data.len() as u32).with(EXP_STAT_SN, self.exp_stat_sn);
        if header.opcode() != DATA_OUT {
            header = header.with(CMD_SN, self.cmd_sn);
        }
        if header.opcode() == SCSI_COMMAND {
            self.cmd_sn = self.cmd_sn.wrapping_add(1);
        }
        [&header.0, data, &[0; 3][..padding(data.len())]].iter().try_for_each(|part| self.writer.write_all(part))
    }

    fn read_header(&mut self) -> io::Result<Header> {
        self.writer.flush()?;
        let mut header = Header([0; 48]);
        self.reader.read_exact(&mut header.0)?;
        self.max_cmd_sn = header.get(MAX_CMD_SN);
        if header.scsi_status().is_some() || header.opcode() == LOGIN_RESPONSE {
            self.exp_stat_sn = header.get(STAT_SN).wrapping_add(1);
        }
        Ok(header)
    }

    fn read_data_into(&mut self, data: &mut [u8]) -> io::Result<()> {
        self.reader.read_exact(data)?;
        self.reader.read_exact(&mut [0; 3][..padding(data.len())])
    }

    fn read_data(&mut self, header: &Header) -> io::Result<Vec<u8>> {
        let mut data = vec![0; header.data_len()];
        self.read_data_into(&mut data).map(|()| data)
    }
}

fn padding(len: usize) -> usize {
    len.next_multiple_of(4) - len
}

/// The value of a numeric key in the text of a login response.
fn number(text: &[u8], key: &str) -> Option<usize> {
    str::from_utf8(text).ok()?.split('\0').find_map(|pair| pair.strip_prefix(key)?.strip_prefix('=')?.parse().ok())
}

#[derive(Debug)]
pub struct Iscsi {
    connection: Connection,
    segment_bytes: usize,
    immediate_bytes: usize,
    buffer: Vec<u8>,
    unsent: VecDeque<Request>,
    /// By slot, which is also the task tag.
    tasks: [Request; DEPTH_MAX],
}

impl Iscsi {
    pub fn login(portal: &str, target: &str) -> io::Result<Iscsi> {
        let mut connection = Connection::open(portal)?;
        let login = Header::new(IMMEDIATE | LOGIN_REQUEST, OPERATIONAL_TO_FULL_FEATURE).with(ISID, RANDOM_ISID);
        connection.send(login, format!("{OFFERS}TargetName={target}\0").as_bytes())?;
        let reply = connection.read_header()?;
        let status = reply.get(LOGIN_STATUS) >> 16;
        if (reply.opcode(), reply.flags(), status) != (LOGIN_RESPONSE, OPERATIONAL_TO_FULL_FEATURE, 0) {
            return Err(io::Error::other(format!("the login to {target} did not complete (status {status:#06x})")));
        }
        // The defaults are those of section 13.
        let text = connection.read_data(&reply)?;
        let segment_bytes = number(&text, "MaxRecvDataSegmentLength").unwrap_or(8192);
        let immediate_bytes = number(&text, "FirstBurstLength").unwrap_or(65536).min(segment_bytes);
        // A CDB of zeroes is TEST UNIT READY, which clears the unit attention of a new session.
        connection.send(Header::new(SCSI_COMMAND, FINAL | SIMPLE_TASK), &[])?;
        let reply = connection.read_header()?;
        connection.read_data(&reply)?;
        let (buffer, tasks) = (vec![0; BUFFER_BYTES], [Request::default(); DEPTH_MAX]);
        Ok(Iscsi { connection, segment_bytes, immediate_bytes, buffer, unsent: VecDeque::new(), tasks })
    }

    fn send_command(&mut self, request: Request) -> io::Result<()> {
        let (direction, operation, immediate) = match request.is_write {
            true => (WRITE, WRITE_16, self.immediate_bytes.min(request.len as usize)),
            false => (READ, READ_16, 0),
        };
        let mut header = Header::new(SCSI_COMMAND, FINAL | direction | SIMPLE_TASK)
            .with(TASK_TAG, request.slot as u32)
            .with(EXPECTED_LENGTH, request.len)
            .with(CDB + 10, request.len / SECTOR_BYTES);
        header.0[CDB] = operation;
        header.0[CDB + 2..CDB + 10].copy_from_slice(&(request.offset / u64::from(SECTOR_BYTES)).to_be_bytes());
        self.tasks[request.slot] = request;
        self.connection.send(header, &self.buffer[request.buffer()][..immediate])
    }

    fn task(&self, header: &Header) -> io::Result<&Request> {
        self.tasks.get(header.get(TASK_TAG) as usize).ok_or_else(|| io::Error::other("a reply has an unknown task tag"))
    }

    /// The part of the buffer that a Data-In or an R2T refers to.
    fn span(&self, header: &Header, len: usize) -> io::Result<std::ops::Range<usize>> {
        let buffer = self.task(header)?.buffer();
        let start = buffer.start + header.get(BUFFER_OFFSET) as usize;
        match start + len <= buffer.end {
            true => Ok(start..start + len),
            false => Err(io::Error::other("a transfer goes beyond the end of its request")),
        }
    }

    fn send_burst(&mut self, r2t: &Header) -> io::Result<()> {
        let segments = self.buffer[self.span(r2t, r2t.get(DESIRED_LENGTH) as usize)?].chunks(self.segment_bytes);
        let count = segments.len();
        for (index, segment) in segments.enumerate() {
            let header = Header::new(DATA_OUT, if index + 1 == count { FINAL } else { 0 })
                .with(TASK_TAG, r2t.get(TASK_TAG))
                .with(TRANSFER_TAG, r2t.get(TRANSFER_TAG))
                .with(DATA_SN, index as u32)
                .with(BUFFER_OFFSET, r2t.get(BUFFER_OFFSET) + (index * self.segment_bytes) as u32);
            self.connection.send(header, segment)?;
        }
        Ok(())
    }

    /// Handles one PDU, and returns the slot of the request that it completes, if any.
    fn receive(&mut self) -> io::Result<Option<usize>> {
        let header = self.connection.read_header()?;
        let mut sense = Vec::new();
        match header.opcode() {
            DATA_IN => {
                let span = self.span(&header, header.data_len())?;
                self.connection.read_data_into(&mut self.buffer[span])?;
            }
            SCSI_RESPONSE => sense = self.connection.read_data(&header)?,
            R2T => self.send_burst(&header)?,
            NOP_IN if header.get(TRANSFER_TAG) == NO_TAG => {}
            NOP_IN => {
                let reply = Header::new(IMMEDIATE | NOP_OUT, FINAL).with(TASK_TAG, NO_TAG);
                self.connection.send(reply.with(TRANSFER_TAG, header.get(TRANSFER_TAG)), &[])?;
            }
            opcode => return Err(io::Error::other(format!("the target sent a PDU with opcode {opcode:#04x}"))),
        }
        match header.scsi_status() {
            None => Ok(None),
            Some(GOOD) => Ok(Some(self.task(&header)?.slot)),
            Some(status) => Err(io::Error::other(format!("a command ended with status {status}, sense {sense:02x?}"))),
        }
    }
}

impl Initiator for Iscsi {
    const PROTOCOL: &str = "iSCSI";

    fn queue(&mut self, request: Request) {
        self.unsent.push_back(request);
    }

    fn complete(&mut self, slots: &mut Vec<usize>) -> io::Result<()> {
        let before = slots.len();
        while slots.len() == before || !self.connection.reader.buffer().is_empty() {
            while self.connection.is_window_open()
                && let Some(request) = self.unsent.pop_front()
            {
                self.send_command(request)?;
            }
            if let Some(slot) = self.receive()? {
                slots.push(slot);
                // Large reads rarely leave the socket buffer empty, and the queue must not run dry meanwhile.
                if self.tasks[slot].len as usize > SOCKET_BUFFER_BYTES {
                    break;
                }
            }
        }
        Ok(())
    }

    fn set_buffer(&mut self, data: &[u8]) {
        self.buffer[..data.len()].copy_from_slice(data);
    }

    fn buffer(&self, len: usize) -> Vec<u8> {
        self.buffer[..len].to_vec()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn login_keys_are_matched_by_their_whole_name() {
        let text = b"MaxBurstLength=1048576\0FirstBurstLength=Irrelevant\0";
        let values = ["MaxBurstLength", "MaxBurst", "FirstBurstLength"].map(|key| number(text, key));
        assert_eq!(values, [Some(1 << 20), None, None]);
    }

    #[test]
    fn data_completes_a_command_only_with_the_status_flag() {
        assert_eq!(Header::new(DATA_IN, FINAL).scsi_status(), None);
        assert_eq!(Header::new(DATA_IN, FINAL | HAS_STATUS).scsi_status(), Some(GOOD));
    }
}
