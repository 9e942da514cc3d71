//! Encodes the PDUs that a controller sends. Payloads are queued by reference, for a vectored write.

use super::command::Fields;
use super::pdu::{self, DATA_DIGEST, Fatal, HEADER_DIGEST, IC_BYTES, LAST_PDU, Parameters};
use super::spec::TRANSFER_BYTES_MAX;
use ashlar_types::Crc;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use std::collections::VecDeque;
use std::io::IoSlice;

const HEADER_BYTES: usize = 24;

#[derive(Debug, Default)]
pub struct Output {
    /// None of them is empty.
    pieces: VecDeque<Bytes>,
    piece_bytes: usize,
    /// What follows the last payload.
    tail: BytesMut,
    parameters: Parameters,
}

impl Output {
    pub fn accept(&mut self, parameters: Parameters) {
        let mut response = [0; IC_BYTES];
        response.set(0, [pdu::IC_RESP, 0, IC_BYTES as u8, 0, IC_BYTES as u8]);
        response[11] = parameters.digests;
        response.set(12, (TRANSFER_BYTES_MAX as u32).to_le_bytes());
        self.tail.put_slice(&response);
        self.parameters = parameters;
    }

    /// `input` starts with the faulty PDU, whose header is sent back.
    pub fn terminate(&mut self, error: Fatal, input: &[u8]) {
        let hlen = input.get(2).map_or(0, |hlen| usize::from(*hlen));
        let quoted = &input[..hlen.clamp(8, IC_BYTES).min(input.len())];
        let ((status, information), mut header) = (error.status(), [0; HEADER_BYTES]);
        header.set(0, [pdu::C2H_TERM_REQ, 0, HEADER_BYTES as u8, 0, (HEADER_BYTES + quoted.len()) as u8]);
        header.set(8, status.to_le_bytes());
        header.set(10, information.to_le_bytes());
        self.tail.put_slice(&header);
        self.tail.put_slice(quoted);
    }

    pub fn completion(&mut self, entry: [u8; 16]) {
        self.header(pdu::CAPSULE_RESP, 0, 0, self.header_end(), entry);
    }

    pub fn r2t(&mut self, command: u16, tag: u16, bytes: usize) {
        self.header(pdu::R2T, 0, 0, self.header_end(), transfer_fields(command, tag, bytes));
    }

    pub fn data(&mut self, command: u16, data: Vec<Bytes>) {
        let bytes: usize = data.iter().map(Bytes::len).sum();
        if bytes == 0 {
            return;
        }
        let Parameters { digests, hpda } = self.parameters;
        let pdo = self.header_end().next_multiple_of(4 * (usize::from(hpda) + 1));
        let total = pdo + bytes + self.parameters.digest_bytes(DATA_DIGEST);
        self.header(pdu::C2H_DATA, LAST_PDU | digests, pdo as u8, total, transfer_fields(command, 0, bytes));
        self.tail.put_bytes(0, pdo - self.header_end());
        self.piece_bytes += self.tail.len() + bytes;
        self.pieces.push_back(self.tail.split().freeze());
        if digests & DATA_DIGEST != 0 {
            self.tail.put_u32_le(data.iter().fold(Crc::default(), |crc, piece| crc.append(piece)).0);
        }
        self.pieces.extend(data.into_iter().filter(|piece| !piece.is_empty()));
    }

    fn header_end(&self) -> usize {
        HEADER_BYTES + self.parameters.digest_bytes(HEADER_DIGEST)
    }

    fn header(&mut self, kind: u8, flags: u8, pdo: u8, total_bytes: usize, fields: [u8; 16]) {
        let (digest, mut header) = (self.parameters.digests & HEADER_DIGEST, [0; HEADER_BYTES]);
        header.set(0, [kind, flags | digest, HEADER_BYTES as u8, pdo]);
        header.set(4, (total_bytes as u32).to_le_bytes());
        header.set(8, fields);
        if self.tail.capacity() - self.tail.len() < IC_BYTES {
            self.tail.reserve(4096);
        }
        self.tail.put_slice(&header);
        if digest != 0 {
            self.tail.put_u32_le(Crc::of(&header).0);
        }
    }
}

fn transfer_fields(command: u16, tag: u16, bytes: usize) -> [u8; 16] {
    let mut fields = [0; 16];
    fields.set(0, command.to_le_bytes());
    fields.set(2, tag.to_le_bytes());
    fields.set(8, (bytes as u32).to_le_bytes());
    fields
}

impl Buf for Output {
    fn remaining(&self) -> usize {
        self.piece_bytes + self.tail.len()
    }

    fn chunk(&self) -> &[u8] {
        self.pieces.front().map_or(&self.tail, |piece| piece)
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let tail = Some(&self.tail[..]).filter(|tail| !tail.is_empty());
        let mut count = 0;
        for (slice, chunk) in slices.iter_mut().zip(self.pieces.iter().map(|piece| &piece[..]).chain(tail)) {
            *slice = IoSlice::new(chunk);
            count += 1;
        }
        count
    }

    fn advance(&mut self, mut bytes: usize) {
        self.piece_bytes = self.piece_bytes.saturating_sub(bytes);
        while let Some(piece) = self.pieces.front_mut() {
            if bytes < piece.len() {
                return piece.advance(bytes);
            }
            bytes -= piece.len();
            self.pieces.pop_front();
        }
        self.tail.advance(bytes);
    }
}
