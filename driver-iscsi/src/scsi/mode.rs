//! MODE SENSE and MODE SELECT (SPC-4, 6.9 to 6.12 and 7.5; SBC-4, 6.5). What can be changed belongs to the target port, that is to one gateway, and ends with a reset.

use super::limits::{SCARCE_PERCENT, THRESHOLD_AT};
use super::sense::{Sense, SenseKey, code};
use super::task::{Event, Plan, Work};
use super::unit::{Call, Unit};
use super::{NexusId, Progress, Response, Status};
use bytes::Bytes;

/// What initiators can change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Modes {
    /// D_SENSE of the control page.
    pub sense_in_descriptors: bool,
    /// SWP of the control page.
    pub write_protected: bool,
}

const CONTROL: u8 = 0x0a;
const D_SENSE: u8 = 0x04;
const SWP: u8 = 0x08;
const ALL_PAGES: u8 = 0x3f;
/// SPF: the page has a subpage code, and two bytes for its length.
const SPF: u8 = 0x40;

impl Modes {
    /// Ascending by page code. Read-Write Error Recovery: AWRE and ARRE, as what is damaged is repaired, and LBPERE, as it is told when space becomes scarce. Caching: no
    /// write cache, as a write is durable when it completes. Control: GLTSD, as there are no log parameters, and unrestricted reordering. Informational
    /// exceptions: DEXCPT, as none are reported. Logical Block Provisioning: a threshold that warns when no more than a part of the space is left, in percent.
    fn pages(self) -> [Vec<u8>; 5] {
        let recovery = vec![0x01, 10, 0xc0, 0, 0, 0, 0, 0x80, 0, 0, 0, 0];
        let mut provisioning = vec![0; 24];
        provisioning[..4].copy_from_slice(&[SPF | 0x1c, 0x02, 0, 20]);
        provisioning[usize::from(THRESHOLD_AT)..].copy_from_slice(&[0x88, 0x03, 0, 0, 0, 0, 0, SCARCE_PERCENT]);
        let mut caching = vec![0; 20];
        caching[..2].copy_from_slice(&[0x08, 18]);
        let mut control = vec![CONTROL, 10, 0x02, 0x10, 0, 0, 0, 0, 0, 0, 0, 0];
        control[2] |= if self.sense_in_descriptors { D_SENSE } else { 0 };
        control[4] |= if self.write_protected { SWP } else { 0 };
        [recovery, caching, control, vec![0x1c, 10, 0x08, 0, 0, 0, 0, 0, 0, 0, 0, 0], provisioning]
    }

    /// The same pages with a 1 for each bit that can be changed.
    fn changeable() -> [Vec<u8>; 5] {
        Modes::default().pages().map(|page| {
            let mut mask = vec![0; page.len()];
            mask[..header_bytes(&page)].copy_from_slice(&page[..header_bytes(&page)]);
            if page[0] == CONTROL {
                mask[2] = D_SENSE;
                mask[4] = SWP;
            }
            mask
        })
    }
}

/// Of a page: its codes and its length.
fn header_bytes(page: &[u8]) -> usize {
    if page[0] & SPF == 0 { 2 } else { 4 }
}

/// MODE SENSE (6) and (10).
pub(super) fn mode_sense(call: &Call<'_>) -> Result<Plan, Response> {
    let cdb = call.cdb;
    let is_short = cdb.0[0] == 0x1a;
    let (asked, subpage) = (cdb.0[2] & 0x3f, cdb.0[3]);
    let state = call.unit.state();
    let pages = match cdb.0[2] >> 6 {
        0 => state.modes.pages(),
        1 => Modes::changeable(),
        2 => Modes::default().pages(),
        _ => return Err(Sense::new(SenseKey::IllegalRequest, code::SAVING_PARAMETERS_NOT_SUPPORTED).into()),
    };
    if asked != ALL_PAGES && pages.iter().all(|page| page[0] & ALL_PAGES != asked) {
        return Err(Sense::cdb(2, 5).into());
    }
    // 0xff: with all subpages.
    let is_wanted = |page: &Vec<u8>| {
        let own = if page[0] & SPF == 0 { 0 } else { page[1] };
        (asked == ALL_PAGES || page[0] & ALL_PAGES == asked) && (subpage == 0xff || subpage == own)
    };
    let wanted: Vec<u8> = pages.into_iter().filter(is_wanted).flatten().collect();
    if wanted.is_empty() || asked == ALL_PAGES && !matches!(subpage, 0 | 0xff) {
        return Err(Sense::cdb(3, 7).into());
    }
    let is_long_lba = !is_short && cdb.0[1] & 0x10 != 0;
    let descriptor = if cdb.0[1] & 0x08 != 0 {
        Vec::new()
    } else {
        block_descriptor(state.blocks, call.unit.block_bytes, is_long_lba)
    };
    const DPOFUA: u8 = 0x10;
    let device = DPOFUA | if state.write_protection().is_some() { 0x80 } else { 0 };
    let descriptor_len = descriptor.len() as u8;
    let mut data = if is_short {
        vec![0, 0, device, descriptor_len]
    } else {
        vec![0, 0, 0, device, u8::from(is_long_lba), 0, 0, descriptor_len]
    };
    data.extend_from_slice(&descriptor);
    data.extend_from_slice(&wanted);
    if is_short {
        data[0] = (data.len() - 1) as u8;
        Ok(Plan::ready(data, u32::from(cdb.0[4])))
    } else {
        data[1] = (data.len() - 2) as u8;
        Ok(Plan::ready(data, u32::from(cdb.u16(7))))
    }
}

/// SBC-4, 6.5.2
fn block_descriptor(blocks: u64, block_bytes: u32, is_long_lba: bool) -> Vec<u8> {
    let length = block_bytes.to_be_bytes();
    if is_long_lba {
        [&blocks.to_be_bytes()[..], &[0; 4], &length].concat()
    } else {
        [u32::try_from(blocks).unwrap_or(u32::MAX).to_be_bytes(), length].concat()
    }
}

/// MODE SELECT (6) and (10).
pub(super) fn mode_select(call: &Call<'_>) -> Result<Plan, Response> {
    let is_short = call.cdb.0[0] == 0x15;
    let len = if is_short { u32::from(call.cdb.0[4]) } else { u32::from(call.cdb.u16(7)) };
    if len == 0 {
        return Ok(Plan::done(Status::Good));
    }
    if call.cdb.0[1] & 0x10 == 0 {
        return Err(Sense::cdb(1, 4).into()); // PF: the pages would be vendor specific.
    }
    Ok(Plan::receiving(len, Select { by: call.nexus, is_short, len: len as usize }))
}

#[derive(Debug)]
struct Select {
    by: NexusId,
    is_short: bool,
    len: usize,
}

impl Work for Select {
    fn on(&mut self, unit: &Unit, event: Event) -> Progress {
        let Event::Begin(data) = event else { unreachable!("it asks for nothing") };
        match self.select(unit, &data) {
            Ok(()) => Progress::good(),
            Err(sense) => Progress::fail(sense),
        }
    }
}

impl Select {
    fn select(&self, unit: &Unit, data: &Bytes) -> Result<(), Sense> {
        if data.len() < self.len {
            return Err(Sense::too_short());
        }
        let data = &data[..self.len];
        let header_len = if self.is_short { 4 } else { 8 };
        let header = data.get(..header_len).ok_or(Sense::too_short())?;
        let descriptor_len = match header {
            [_, _, _, len] => usize::from(*len),
            _ => usize::from(u16::from_be_bytes([header[6], header[7]])),
        };
        let mut at = header_len + descriptor_len;
        let descriptor = data.get(header_len..at).ok_or(Sense::too_short())?;
        let mut state = unit.state();
        let is_long_lba = !self.is_short && header[4] & 1 != 0;
        let now = block_descriptor(state.blocks, unit.block_bytes, is_long_lba);
        check_descriptor(descriptor, &now, is_long_lba, header_len)?;
        let mut modes = state.modes;
        while at < data.len() {
            let page = next_page(&data[at..], modes, at)?;
            if page[0] & 0x3f == CONTROL {
                modes.sense_in_descriptors = page[2] & D_SENSE != 0;
                modes.write_protected = page[4] & SWP != 0;
            }
            at += page.len();
        }
        if modes != state.modes {
            state.modes = modes;
            state.tell_others(Some(self.by), code::MODE_PARAMETERS_CHANGED);
        }
        Ok(())
    }
}

/// A disk can't be given another size or block length. 0 blocks, and as many as can be said, mean "as it is".
fn check_descriptor(descriptor: &[u8], now: &[u8], is_long_lba: bool, at: usize) -> Result<(), Sense> {
    if descriptor.is_empty() {
        return Ok(());
    }
    let wrong = Err(Sense::parameter(at as u16));
    if descriptor.len() != now.len() {
        return wrong;
    }
    let (count, rest) = descriptor.split_at(if is_long_lba { 8 } else { 4 });
    let is_same_count =
        count == &now[..count.len()] || count.iter().all(|byte| *byte == 0) || count.iter().all(|byte| *byte == 0xff);
    if is_same_count && rest == &now[count.len()..] { Ok(()) } else { wrong }
}

/// The page at the beginning of `data`, if it differs from what holds only where it may. `at`: where that is in the parameter list.
fn next_page(data: &[u8], modes: Modes, at: usize) -> Result<&[u8], Sense> {
    let wrong = |byte: usize| Sense::parameter(u16::try_from(at + byte).unwrap_or(u16::MAX));
    // PS is reserved here, and initiators send back what they were given.
    let code = data.first().ok_or(Sense::too_short())? & 0x7f;
    let Some(place) = modes.pages().iter().position(|page| page[0] == code) else { return Err(wrong(0)) };
    let (now, mask) = (&modes.pages()[place], &Modes::changeable()[place]);
    let header = header_bytes(now);
    if data.get(1..header).ok_or(Sense::too_short())? != &now[1..header] {
        return Err(wrong(1));
    }
    let page = data.get(..now.len()).ok_or(Sense::too_short())?;
    match (header..now.len()).find(|byte| (page[*byte] ^ now[*byte]) & !mask[*byte] != 0) {
        Some(byte) => Err(wrong(byte)),
        None => Ok(page),
    }
}
