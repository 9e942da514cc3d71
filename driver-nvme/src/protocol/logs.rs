//! The pages of the Get Log Page command.

use super::command::{Command, Fields, Reply};
use super::controller::Controller;
use super::events::Event;
use super::spec::{ANA_GROUP, NSID, NSID_ALL, QUEUE_ENTRIES_MAX, Status, admin, log, nvm};
use super::state::DiscoveryEntry;

const RETAIN_EVENT: u32 = 1 << 15;
const GROUPS_ONLY: u32 = 1 << 8;
const DISCOVERY_RECORD_BYTES: usize = 1024;

/// What a subsystem has done at this gateway since it was opened. Reads come first, then writes.
#[derive(Debug, Default)]
pub struct Usage {
    pub commands: [u64; 2],
    pub bytes: [u64; 2],
    pub media_errors: u64,
}

/// `discovery` is `None` for an I/O controller.
pub fn get(
    command: &Command,
    controller: &mut Controller,
    usage: &Usage,
    discovery: Option<&[DiscoveryEntry]>,
) -> Result<Reply, Status> {
    command.expect_bytes(4 * (u64::from(command.entry.u32_at(42)) + 1))?;
    let (id, offset) = (command.entry[40], command.entry.u64_at(48));
    let mut page = match (id, discovery) {
        (log::DISCOVERY, Some(entries)) => discovery_log(controller.log_changes, entries),
        (_, Some(_)) => return Err(Status::INVALID_FIELD),
        // No completion has the More bit, so there are no entries.
        (log::ERRORS, _) => vec![0; 64],
        (log::HEALTH, _) if [0, NSID, NSID_ALL].contains(&command.nsid()) => health(usage),
        (log::HEALTH, _) => return Err(Status::INVALID_NAMESPACE),
        (log::FIRMWARE, _) => firmware(),
        (log::CHANGED_NAMESPACES, _) => changed_namespaces(controller),
        (log::COMMAND_EFFECTS, _) => command_effects(),
        (log::ANA, _) => ana(controller, command.dword(10) & GROUPS_ONLY == 0),
        (log::RESERVATION_NOTIFICATION, _) => reservation_notice(controller),
        _ => return Err(Status::INVALID_FIELD),
    };
    if offset % 4 != 0 || offset > page.len() as u64 {
        return Err(Status::INVALID_FIELD);
    }
    if command.dword(10) & RETAIN_EVENT == 0 {
        controller.events.on_log_read(id);
        controller.has_namespace_changed &= id != log::CHANGED_NAMESPACES;
    }
    if !controller.notices.is_empty() {
        controller.events.raise(Event::Reservation);
    }
    Ok(Reply::page(command, page.split_off(offset as usize)))
}

fn health(usage: &Usage) -> Vec<u8> {
    let mut page = vec![0; 512];
    page[3] = 100; // the available spare, in percent
    for direction in 0..2 {
        page.set(32 + 16 * direction, usage.bytes[direction].div_ceil(512_000).to_le_bytes());
        page.set(64 + 16 * direction, usage.commands[direction].to_le_bytes());
    }
    page.set(160, usage.media_errors.to_le_bytes());
    page
}

fn firmware() -> Vec<u8> {
    let mut page = vec![0; 512];
    page[0] = 1; // the active slot
    page.set_text(8, 8, ashlar_types::VERSION);
    page
}

fn changed_namespaces(controller: &Controller) -> Vec<u8> {
    let mut page = vec![0; 4096];
    if controller.has_namespace_changed {
        page.set(0, NSID.to_le_bytes());
    }
    page
}

fn command_effects() -> Vec<u8> {
    use {admin::*, nvm::*};
    const SUPPORTED: u8 = 1;
    const CHANGES_BLOCKS: u8 = 2;
    let mut page = vec![0; 4096];
    let mut list = |base: usize, effects: u8, opcodes: &[u8]| {
        opcodes.iter().for_each(|opcode| page[base + 4 * usize::from(*opcode)] = effects);
    };
    list(0, SUPPORTED, &[GET_LOG_PAGE, IDENTIFY, ABORT, SET_FEATURES, GET_FEATURES, ASYNC_EVENT_REQUEST, KEEP_ALIVE]);
    list(1024, SUPPORTED, &[FLUSH, READ, COMPARE]);
    list(1024, SUPPORTED, &[RESERVATION_REGISTER, RESERVATION_REPORT, RESERVATION_ACQUIRE, RESERVATION_RELEASE]);
    list(1024, SUPPORTED | CHANGES_BLOCKS, &[WRITE, WRITE_ZEROES, DATASET_MANAGEMENT]);
    page
}

fn ana(controller: &mut Controller, with_namespaces: bool) -> Vec<u8> {
    controller.was_reported_optimized = controller.is_optimized;
    let mut page = vec![0; 52];
    page.set(0, controller.log_changes.to_le_bytes());
    page[8] = 1; // the number of groups
    page.set(16, ANA_GROUP.to_le_bytes());
    page.set(24, (controller.log_changes + 1).to_le_bytes());
    page[32] = if controller.is_optimized { 1 } else { 2 };
    if with_namespaces {
        page[20] = 1;
        page.set(48, NSID.to_le_bytes());
    }
    page
}

fn reservation_notice(controller: &mut Controller) -> Vec<u8> {
    let mut page = vec![0; 64];
    if let Some((number, notice)) = controller.notices.pop_front() {
        page.set(0, number.to_le_bytes());
        page.set(8, [notice as u8, controller.notices.len() as u8]);
        page.set(12, NSID.to_le_bytes());
    }
    page
}

fn discovery_log(generation: u64, entries: &[DiscoveryEntry]) -> Vec<u8> {
    let mut page = vec![0; DISCOVERY_RECORD_BYTES * (1 + entries.len())];
    page.set(0, generation.to_le_bytes());
    page.set(8, (entries.len() as u64).to_le_bytes());
    for (entry, record) in entries.iter().zip(page.chunks_mut(DISCOVERY_RECORD_BYTES).skip(1)) {
        record[0] = 3; // TRTYPE: TCP
        record[1] = if entry.address.is_ipv4() { 1 } else { 2 }; // ADRFAM
        record[2] = 2; // SUBTYPE: an NVM subsystem
        record.set(4, entry.port_id.to_le_bytes());
        record.set(6, u16::MAX.to_le_bytes()); // CNTLID: dynamic
        record.set(8, QUEUE_ENTRIES_MAX.to_le_bytes());
        record.set_text(32, 32, &entry.address.port().to_string());
        record.set(256, &entry.subsystem);
        record.set_text(512, 256, &entry.address.ip().to_string());
        if entry.requires_tls {
            record[3] = 1; // TREQ: a secure channel is required
            record[768] = 2; // SECTYPE: TLS 1.3
        }
    }
    page
}
