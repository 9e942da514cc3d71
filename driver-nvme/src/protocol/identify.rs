//! The structures of the Identify command. Comments give the specification's names of the fields.

use super::command::{Command, Fields, Reply};
use super::events::Event;
use super::spec::{self, ANA_GROUP, IN_CAPSULE_BYTES_MAX, NSID, NSID_ALL, Status, TRANSFER_BYTES_MAX};
use super::state::SubsystemState;
use ashlar_types::BLOCK_BYTES;
use ashlar_types::nvme::DISCOVERY_NQN;

const PAGE_BYTES: usize = 4096;

pub const NAMESPACE: u8 = 0x00;
const CONTROLLER: u8 = 0x01;
const ACTIVE_NAMESPACES: u8 = 0x02;
const NAMESPACE_DESCRIPTORS: u8 = 0x03;
const COMMAND_SET_NAMESPACE: u8 = 0x05;
const COMMAND_SET_CONTROLLER: u8 = 0x06;

pub fn identify(command: &Command, nqn: &str, id: u16, state: &SubsystemState) -> Result<Reply, Status> {
    command.expect_bytes(PAGE_BYTES as u64)?;
    let mut page = vec![0; PAGE_BYTES];
    match (command.entry[40], command.nsid()) {
        (CONTROLLER, _) => controller(&mut page, nqn, id, state),
        _ if nqn == DISCOVERY_NQN => return Err(Status::INVALID_FIELD),
        (NAMESPACE, NSID) => namespace(&mut page, state),
        (ACTIVE_NAMESPACES, 0) => page.set(0, NSID.to_le_bytes()),
        (ACTIVE_NAMESPACES, after) if after < NSID_ALL - 1 => {}
        (NAMESPACE_DESCRIPTORS, NSID) => {
            // The NGUID, the UUID and the command set.
            let id = &state.namespace_id[..];
            page.set(0, [&[2, 16, 0, 0], id, &[3, 16, 0, 0], id, &[4, 1, 0, 0, 0]].concat());
        }
        // Linux asks for these, which state no limits when they are zero.
        (COMMAND_SET_NAMESPACE, NSID) | (COMMAND_SET_CONTROLLER, _) if command.entry[47] == 0 => {}
        (NAMESPACE | ACTIVE_NAMESPACES | NAMESPACE_DESCRIPTORS, _) => return Err(Status::INVALID_NAMESPACE),
        _ => return Err(Status::INVALID_FIELD),
    }
    Ok(Reply::page(command, page))
}

fn controller(page: &mut [u8], nqn: &str, id: u16, state: &SubsystemState) {
    let serial = format!("{:032x}", u128::from_be_bytes(state.namespace_id));
    page.set_text(4, 20, &[&serial[7..16], &serial[21..]].concat()); // SN: the cluster and the volume
    page.set_text(24, 40, "Ashlar"); // MN
    page.set_text(64, 8, ashlar_types::VERSION); // FR
    page[77] = (TRANSFER_BYTES_MAX / PAGE_BYTES).ilog2() as u8; // MDTS
    page.set(78, id.to_le_bytes()); // CNTLID
    page.set(80, spec::VERSION.to_le_bytes()); // VER
    page[259] = 0; // AERL: one event request at a time, which the fence relies on
    page[261] = 0b100; // LPA: offsets
    page[320] = 10; // KAS: one second
    page.set(514, spec::QUEUE_ENTRIES_MAX.to_le_bytes()); // MAXCMD
    page.set(536, (1u32 | 1 << 20 | 1 << 21).to_le_bytes()); // SGLS: offsets and transport descriptors
    page.set(768, nqn); // SUBNQN
    page[1803] = 1; // MSDBD
    if nqn == DISCOVERY_NQN {
        page.set(92, Event::DiscoveryChanged.bit().to_le_bytes()); // OAES
        page[111] = 2; // CNTRLTYPE
        return;
    }
    page[76] = 0b1011; // CMIC: several ports and controllers, and ANA
    page.set(92, (Event::NamespaceChanged.bit() | Event::AnaChanged.bit()).to_le_bytes()); // OAES
    page[96] = 0b100_0001; // CTRATT: 128-bit host ids, and any command restarts the keep-alive timer
    page[111] = 1; // CNTRLTYPE
    page[258] = 3; // ACL
    page[260] = 0b11; // FRMW: one read-only slot
    page[261] |= 0b11; // LPA: health by namespace, and command effects
    page[342] = spec::ANA_TRANSITION_SECONDS; // ANATT
    page[343] = 0b101_0011; // ANACAP: optimized, non-optimized and change; the group is fixed
    page.set(344, ANA_GROUP.to_le_bytes()); // ANAGRPMAX
    page[348] = 1; // NANAGRPID
    page.set(512, [0x66, 0x44]); // SQES, CQES
    page.set(516, NSID.to_le_bytes()); // NN
    page[520] = 0b10_1101; // ONCS: compare, dataset management, write zeroes and reservations
    page[522] = 1; // FUSES
    page[525] = 0b110; // VWC: no volatile cache, and Flush accepts the broadcast NSID
    page[540] = 1; // MNAN
    page.set(1792, ((64 + IN_CAPSULE_BYTES_MAX as u32) / 16).to_le_bytes()); // IOCCSZ
    page[1796] = 1; // IORCSZ
}

fn namespace(page: &mut [u8], state: &SubsystemState) {
    let sector = state.sector_size.bytes();
    // NSZE, NCAP and NUSE.
    for offset in [0, 8, 16] {
        page.set(offset, (state.size / u64::from(sector)).to_le_bytes());
    }
    page[24] = 0b1_0010; // NSFEAT: atomic and preferred sizes are given
    page[30] = 1; // NMIC: shared
    page[31] = 0xff; // RESCAP: all types, and persistence
    page[33] = 0b1001; // DLFEAT: deallocated blocks read as zeroes, and Write Zeroes can deallocate
    // One 4 KiB block is NAWUN, NAWUPF, NACWU, NABSN, NABSPF, NPWG, NPWA, NPDG, NPDA and NOWS.
    for offset in [34, 36, 38, 40, 44, 64, 66, 68, 70, 72] {
        page[offset] = (BLOCK_BYTES / sector - 1) as u8;
    }
    page.set(92, ANA_GROUP.to_le_bytes()); // ANAGRPID
    page[99] = state.is_read_only.into(); // NSATTR
    page.set(104, state.namespace_id); // NGUID
    page[130] = sector.ilog2() as u8; // LBADS of format 0
}
