//! Encodes and decodes the PDUs of one queue, without I/O. It panics at a malformed one.

use super::Command;
use ashlar_types::Crc;
use bytes::{Buf, BytesMut};
use std::collections::{BTreeMap, VecDeque};
use std::io;

#[derive(Debug)]
pub struct Completion {
    pub id: u16,
    /// The status code and its type.
    pub status: u16,
    pub may_retry: bool,
    pub result: u64,
    pub data: Vec<u8>,
}

impl Completion {
    pub fn succeeded(self) -> io::Result<Completion> {
        match self.status {
            0 => Ok(self),
            status => Err(io::Error::other(format!("a command ended with status {status:#x}"))),
        }
    }
}

#[derive(Debug, Default)]
pub struct Queue {
    /// The bytes to send, at first an ICReq.
    pub output: Vec<u8>,
    pub completions: VecDeque<Completion>,
    /// The status and the information of a C2HTermReq.
    pub termination: Option<(u16, u32)>,
    /// The most data in a capsule, and in an H2CData PDU.
    pub capsule_bytes: usize,
    pub pdu_bytes: usize,
    has_digests: bool,
    input: BytesMut,
    /// The data of the outstanding commands, in either direction.
    data: BTreeMap<u16, Vec<u8>>,
    last_id: u16,
}

impl Queue {
    pub fn new(has_digests: bool) -> Queue {
        let mut output = vec![0; 128];
        (output[2], output[4], output[11]) = (128, 128, 3 * u8::from(has_digests));
        Queue { output, has_digests, capsule_bytes: 16 << 10, pdu_bytes: 1 << 20, ..Queue::default() }
    }

    /// Returns the command's id.
    pub fn send(&mut self, Command { mut entry, mut data }: Command) -> u16 {
        self.last_id = self.last_id.wrapping_add(1);
        entry[2..4].copy_from_slice(&self.last_id.to_le_bytes());
        let in_capsule = if data.len() <= self.capsule_bytes { std::mem::take(&mut data) } else { Vec::new() };
        entry[39] = if in_capsule.is_empty() { 0x5a } else { 0x01 };
        self.pdu(4, 0, &entry, &in_capsule);
        self.data.insert(self.last_id, data);
        self.last_id
    }

    fn pdu(&mut self, kind: u8, flags: u8, fields: &[u8], data: &[u8]) {
        let (hlen, digest) = (8 + fields.len(), 4 * usize::from(self.has_digests));
        let (digests, pdo, total) = match data.len() {
            0 => (1, 0, hlen + digest),
            len => (3, hlen + digest, hlen + len + 2 * digest),
        };
        let flags = flags | (digests * u8::from(self.has_digests));
        let header = [&[kind, flags, hlen as u8, pdo as u8], &(total as u32).to_le_bytes(), fields].concat();
        for part in [&header, data] {
            self.output.extend_from_slice(part);
            if self.has_digests && !part.is_empty() {
                self.output.extend(Crc::of(part).0.to_le_bytes());
            }
        }
    }

    pub fn receive(&mut self, bytes: &[u8]) {
        self.input.extend_from_slice(bytes);
        while let Some(total) = self.input.get(4..8).map(|mut field| field.get_u32_le() as usize)
            && total <= self.input.len()
        {
            let pdu = self.input.split_to(total);
            self.on_pdu(&pdu);
        }
    }

    fn on_pdu(&mut self, pdu: &[u8]) {
        let (word, dword) = (|at: usize| (&pdu[at..]).get_u16_le(), |at: usize| (&pdu[at..]).get_u32_le());
        assert!(!self.has_digests || pdu[0] < 4 || dword(24) == Crc::of(&pdu[..24]).0, "a wrong header digest");
        match pdu[0] {
            1 => assert_eq!(pdu[11], 3 * u8::from(self.has_digests)),
            3 => self.termination = Some((word(8), dword(10))),
            5 => self.completions.push_back(Completion {
                id: word(20),
                status: word(22) >> 1 & 0x7ff,
                may_retry: word(22) >> 15 == 0,
                result: (&pdu[8..]).get_u64_le(),
                data: self.data.remove(&word(20)).expect("an outstanding command"),
            }),
            7 => {
                let data = &pdu[usize::from(pdu[3])..][..dword(16) as usize];
                assert!(!self.has_digests || dword(pdu.len() - 4) == Crc::of(data).0, "a wrong data digest");
                self.data.get_mut(&word(8)).expect("an outstanding command").extend_from_slice(data);
            }
            9 => {
                let data = self.data.insert(word(8), Vec::new()).expect("an outstanding command");
                assert_eq!((dword(12), dword(16) as usize), (0, data.len()), "one R2T for all data");
                for (offset, piece) in (0..).step_by(self.pdu_bytes).zip(data.chunks(self.pdu_bytes)) {
                    let fields = [dword(8), offset as u32, piece.len() as u32, 0].map(u32::to_le_bytes);
                    self.pdu(6, 4 * u8::from(offset + piece.len() == data.len()), fields.as_flattened(), piece);
                }
            }
            kind => panic!("the target sent a PDU of type {kind}"),
        }
    }
}
