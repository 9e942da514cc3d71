//! What the disk tells of itself: INQUIRY with its pages, READ CAPACITY, REPORT LUNS, REQUEST SENSE.

use super::opcode::Command;
use super::sense::{Sense, SenseKey, code};
use super::state::State;
use super::task::Plan;
use super::unit::Call;
use super::{Cdb, NexusId, Response, copy_results, limits};
use ashlar_types::BLOCK_BYTES;

const VENDOR: &[u8; 8] = b"ASHLAR  ";
const SERIAL_BYTES_MAX: usize = 64;

/// INQUIRY (SPC-4, 6.6).
pub(super) fn inquiry(call: &Call<'_>) -> Result<Plan, Response> {
    let (has_page, page) = (call.cdb.0[1] & 1 != 0, call.cdb.0[2]);
    let data = match (has_page, page) {
        (false, 0) => standard(0),
        (true, _) => vpd(page, &call.unit.state(), call.nexus, call.unit.block_bytes).ok_or(Sense::cdb(2, 7))?,
        _ => return Err(Sense::cdb(2, 7).into()),
    };
    Ok(Plan::ready(data, u32::from(call.cdb.u16(3))))
}

/// Standard INQUIRY data (SPC-4, 6.6.2).
fn standard(peripheral: u8) -> Vec<u8> {
    const SAM_5: u16 = 0x00a0;
    const ISCSI: u16 = 0x0960;
    const SPC_4: u16 = 0x0460;
    const SBC_3: u16 = 0x04c0;
    let mut data = vec![0; 96];
    data[0] = peripheral;
    data[2] = 0x06; // VERSION: SPC-4
    data[3] = 0x02; // RESPONSE DATA FORMAT
    data[4] = (data.len() - 5) as u8;
    data[5] = 0x10 | 0x08; // TPGS: implicit asymmetric access; 3PC
    data[6] = 0x10; // MULTIP
    data[7] = 0x02; // CMDQUE
    data[8..16].copy_from_slice(VENDOR);
    data[16..36].copy_from_slice(b"VOLUME          0001");
    for (place, version) in data[58..].as_chunks_mut::<2>().0.iter_mut().zip([SAM_5, ISCSI, SPC_4, SBC_3]) {
        place.copy_from_slice(&version.to_be_bytes());
    }
    data
}

/// Vital product data (SPC-4, 7.8).
fn vpd(page: u8, state: &State, nexus: NexusId, block_bytes: u32) -> Option<Vec<u8>> {
    const PAGES: [u8; 9] = [0x00, 0x80, 0x83, 0x86, 0x87, 0x8f, 0xb0, 0xb1, 0xb2];
    let content = match page {
        0x00 => PAGES.to_vec(),
        0x80 => serial(state).to_vec(),
        0x83 => identification(state, nexus),
        0x86 => extended(),
        // One set of mode pages for each target port, but for Logical Block Provisioning.
        0x87 => vec![0x1c, 0x02, 0, 0, 0x3f, 0xff, 0x01, 0],
        0x8f => copy_results::page(block_bytes),
        0xb0 => limits::page(block_bytes),
        0xb1 => characteristics(),
        0xb2 => vec![0, 0xe4, 0x02, 1], // LBPU, LBPWS, LBPWS10, LBPRZ; thin; thresholds in steps of 1 percent
        _ => return None,
    };
    let [high, low] = u16::try_from(content.len()).expect("pages are short").to_be_bytes();
    Some([&[0, page, high, low][..], &content].concat())
}

fn serial(state: &State) -> &[u8] {
    let serial = state.identity.serial.as_bytes();
    &serial[..serial.len().min(SERIAL_BYTES_MAX)]
}

/// Extended INQUIRY data: simple tasks only.
fn extended() -> Vec<u8> {
    let mut content = vec![0; 60];
    content[1] = 0x01; // SIMPSUP
    content
}

/// Block Device Characteristics (SBC-4, 6.6.2): it doesn't rotate, and FUA and VERIFY mean what they say (FUAB, VBULS).
fn characteristics() -> Vec<u8> {
    let mut content = vec![0; 60];
    content[1] = 0x01;
    content[4] = 0x02 | 0x01;
    content
}

/// Device Identification (SPC-4, 7.8.6): the disk, the port through which it was asked, and the target.
fn identification(state: &State, nexus: NexusId) -> Vec<u8> {
    const BINARY: u8 = 1;
    const ASCII: u8 = 2;
    const UTF_8: u8 = 3;
    /// Designators of the transport: PROTOCOL IDENTIFIER and PIV.
    const ISCSI: u8 = 0x50;
    const PORT: u8 = 0x80 | 0x10;
    const TARGET: u8 = 0x80 | 0x20;
    let identity = &state.identity;
    let mut data = designator(BINARY, 3, &identity.naa.0);
    data.extend(designator(ASCII, 1, &[VENDOR, serial(state)].concat()));
    if let Some(port) = state.nexus(nexus).map(|nexus| nexus.port) {
        let [high, low] = port.0.to_be_bytes();
        data.extend(designator(ISCSI | BINARY, PORT | 4, &[0, 0, high, low]));
        if let Some(group) = identity.groups.iter().find(|group| group.ports.contains(&port)) {
            let [high, low] = group.id.to_be_bytes();
            data.extend(designator(ISCSI | BINARY, PORT | 5, &[0, 0, high, low]));
        }
        let name = format!("{},t,0x{:04x}", identity.target_name, port.0);
        data.extend(designator(ISCSI | UTF_8, PORT | 8, &padded(&name)));
    }
    data.extend(designator(ISCSI | UTF_8, TARGET | 8, &padded(&identity.target_name)));
    data
}

fn designator(code_set: u8, kind: u8, value: &[u8]) -> Vec<u8> {
    let value = &value[..value.len().min(usize::from(u8::MAX))];
    [&[code_set, kind, 0, value.len() as u8][..], value].concat()
}

/// A SCSI name string: ended by a zero, its length a multiple of 4.
fn padded(name: &str) -> Vec<u8> {
    let mut name = name.as_bytes().to_vec();
    name.resize((name.len() + 1).next_multiple_of(4), 0);
    name
}

/// READ CAPACITY (10) (SBC-4, 5.20).
pub(super) fn read_capacity_10(call: &Call<'_>) -> Result<Plan, Response> {
    call.look();
    let last = u32::try_from(call.unit.state().blocks.saturating_sub(1)).unwrap_or(u32::MAX);
    Ok(Plan::ready([last.to_be_bytes(), call.unit.block_bytes.to_be_bytes()].concat(), 8))
}

/// READ CAPACITY (16) (SBC-4, 5.21).
pub(super) fn read_capacity_16(call: &Call<'_>) -> Result<Plan, Response> {
    call.look();
    let last = call.unit.state().blocks.saturating_sub(1);
    let mut data = [&last.to_be_bytes()[..], &call.unit.block_bytes.to_be_bytes()].concat();
    data.resize(32, 0);
    data[13] = (BLOCK_BYTES / call.unit.block_bytes).ilog2() as u8; // LOGICAL BLOCKS PER PHYSICAL BLOCK EXPONENT
    data[14] = 0x80 | 0x40; // LBPME, LBPRZ
    Ok(Plan::ready(data, call.cdb.u32(10)))
}

/// READ DEFECT DATA (10) and (12) (SBC-4, 5.22): a volume has none, whatever list is asked for.
pub(super) fn read_defect_data(call: &Call<'_>) -> Result<Plan, Response> {
    let cdb = &call.cdb.0;
    let is_short = cdb[0] == 0x37;
    let lists = cdb[if is_short { 2 } else { 1 }] & 0x1f;
    if is_short {
        Ok(Plan::ready(vec![0, lists, 0, 0], u32::from(call.cdb.u16(7))))
    } else {
        Ok(Plan::ready(vec![0, lists, 0, 0, 0, 0, 0, 0], call.cdb.u32(6)))
    }
}

/// REPORT LUNS (SPC-4, 6.33): LUN 0, and no well known ones.
pub(super) fn report_luns(call: &Call<'_>) -> Result<Plan, Response> {
    luns(call.cdb)
}

fn luns(cdb: &Cdb) -> Result<Plan, Response> {
    let mut data = vec![0; 8];
    match cdb.0[2] {
        0x00 | 0x02 => {
            data[3] = 8;
            data.resize(16, 0);
        }
        0x01 => {}
        _ => return Err(Sense::cdb(2, 7).into()),
    }
    Ok(Plan::ready(data, cdb.u32(6)))
}

/// REQUEST SENSE (SPC-4, 6.39): a unit attention, if one is pending.
pub(super) fn request_sense(call: &Call<'_>) -> Result<Plan, Response> {
    let sense = match call.unit.state().take_attention(call.nexus) {
        Some(code) => Sense::attention(code),
        None => Sense::new(SenseKey::NoSense, code::NO_ADDITIONAL_SENSE),
    };
    Ok(sensed(sense, call.cdb))
}

fn sensed(sense: Sense, cdb: &Cdb) -> Plan {
    let sense = Sense { in_descriptors: cdb.0[1] & 1 != 0, ..sense };
    Plan::ready(sense.encode(), u32::from(cdb.0[4]))
}

pub(super) fn no_such_unit() -> Sense {
    Sense::new(SenseKey::IllegalRequest, code::LOGICAL_UNIT_NOT_SUPPORTED)
}

/// What there is to say about other LUNs than 0 (SPC-4, 5.10).
pub(super) fn elsewhere(command: &Command, cdb: &Cdb) -> Result<Plan, Response> {
    const NOTHING_CAN_BE_HERE: u8 = 0x7f;
    command.check(cdb)?;
    match command.opcode {
        0x03 => Ok(sensed(no_such_unit(), cdb)),
        0x12 if cdb.0[1] & 1 == 0 && cdb.0[2] == 0 => {
            Ok(Plan::ready(standard(NOTHING_CAN_BE_HERE), u32::from(cdb.u16(3))))
        }
        0xa0 => luns(cdb),
        _ => Err(no_such_unit().into()),
    }
}
