//! What is known of copies: RECEIVE COPY RESULTS of the first kind (SPC-4, 6.22, 6.23, 6.25), and the Third-party Copy page.

use super::copy_list::{DISK_TYPE, DISKS_MAX, LISTS_BYTES_MAX, SEGMENT_TYPE, SEGMENTS_MAX};
use super::opcode;
use super::sense::Sense;
use super::task::Plan;
use super::unit::Call;
use super::{NexusId, Response, Status};
use std::sync::{Arc, Mutex, MutexGuard};

/// Copies under way at a time, of all initiators.
const COPIES_MAX: u8 = 64;
/// Results that are kept; the oldest give way.
const RESULTS_MAX: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Copies {
    /// The oldest first.
    records: Vec<Arc<Record>>,
}

#[derive(Debug)]
struct Record {
    by: NexusId,
    list: Option<u8>,
    is_held: bool,
    result: Mutex<Outcome>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Outcome {
    has_ended: bool,
    /// Why it failed. An aborted copy has ended without a reason and without being complete.
    failure: Option<Sense>,
    is_complete: bool,
    segments: u16,
    bytes: u64,
}

/// Held by a copy while it lasts; its end ends the copy.
#[derive(Debug)]
pub(super) struct Ticket(Arc<Record>);

impl Record {
    fn result(&self) -> MutexGuard<'_, Outcome> {
        self.result.lock().expect("nobody panics with it")
    }
}

impl Ticket {
    pub fn on_copied(&self, bytes: u64) {
        self.0.result().bytes += bytes;
    }

    pub fn on_segment(&self) {
        self.0.result().segments += 1;
    }

    pub fn end(&self, failure: Option<Sense>) {
        let mut result = self.0.result();
        (result.has_ended, result.failure, result.is_complete) = (true, failure, failure.is_none());
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.0.result().has_ended = true;
    }
}

impl Copies {
    pub fn begin(&mut self, by: NexusId, list: Option<u8>, is_held: bool) -> Result<Ticket, Response> {
        let is_running = |record: &Arc<Record>| !record.result().has_ended;
        if self.records.iter().filter(|record| is_running(record)).count() >= usize::from(COPIES_MAX) {
            return Err(Response::bare(Status::Busy));
        }
        if list.is_some() && self.find(by, list).is_some_and(is_running) {
            let code = super::code::OPERATION_IN_PROGRESS;
            return Err(Sense::new(super::SenseKey::IllegalRequest, code).into());
        }
        self.records.retain(|record| is_running(record) || record.is_held && (record.by, record.list) != (by, list));
        if self.records.len() >= RESULTS_MAX {
            let oldest = self.records.iter().position(|record| !is_running(record));
            self.records.remove(oldest.expect("fewer than COPIES_MAX are running"));
        }
        let record = Arc::new(Record { by, list, is_held, result: Mutex::default() });
        self.records.push(record.clone());
        Ok(Ticket(record))
    }

    /// A session has ended.
    pub fn forget(&mut self, by: NexusId) {
        self.records.retain(|record| record.by != by);
    }

    fn find(&self, by: NexusId, list: Option<u8>) -> Option<&Arc<Record>> {
        self.records.iter().find(|record| (record.by, record.list) == (by, list))
    }

    /// The results that a CDB asks for. `takes`: whether they are known no longer after that.
    fn result(&mut self, call: &Call<'_>, takes: impl Fn(&Outcome) -> bool) -> Result<Outcome, Sense> {
        let list = Some(call.cdb.0[2]);
        let result = *self.find(call.nexus, list).ok_or(Sense::cdb(2, 7))?.result();
        if result.has_ended && takes(&result) {
            self.records.retain(|record| (record.by, record.list) != (call.nexus, list));
        }
        Ok(result)
    }
}

/// RECEIVE COPY STATUS (LID1): of a copy that failed, the details stay to be asked for.
pub(super) fn status(call: &Call<'_>) -> Result<Plan, Response> {
    const KIBIBYTES: u8 = 1;
    let result = call.unit.state().copies.result(call, |result| result.failure.is_none())?;
    let status = match (result.has_ended, result.is_complete) {
        (false, _) => 0,
        (true, true) => 1,
        (true, false) => 2,
    };
    let [high, low] = result.segments.to_be_bytes();
    let mut data = vec![0, 0, 0, 8, status, high, low, KIBIBYTES];
    data.extend_from_slice(&u32::try_from(result.bytes >> 10).unwrap_or(u32::MAX).to_be_bytes());
    Ok(Plan::ready(data, call.cdb.u32(10)))
}

/// RECEIVE COPY FAILURE DETAILS (LID1)
pub(super) fn failure(call: &Call<'_>) -> Result<Plan, Response> {
    let result = call.unit.state().copies.result(call, |_| true)?;
    if !result.has_ended {
        return Err(Sense::cdb(2, 7).into());
    }
    let mut data = vec![0; 4];
    if let Some(failure) = result.failure {
        let sense = failure.encode();
        data.resize(60, 0);
        data[56] = Status::CheckCondition as u8;
        data[59] = sense.len() as u8;
        data.extend_from_slice(&sense);
        data[3] = (data.len() - 4) as u8;
    }
    Ok(Plan::ready(data, call.cdb.u32(10)))
}

/// RECEIVE COPY OPERATING PARAMETERS
pub(super) fn parameters(call: &Call<'_>) -> Result<Plan, Response> {
    let mut data = vec![0; 44];
    data[4] = 1; // SNLID
    data[8..10].copy_from_slice(&(DISKS_MAX as u16).to_be_bytes());
    data[10..12].copy_from_slice(&(SEGMENTS_MAX as u16).to_be_bytes());
    data[12..16].copy_from_slice(&(LISTS_BYTES_MAX as u32).to_be_bytes());
    data[35] = COPIES_MAX;
    data[36] = COPIES_MAX;
    data[37] = call.unit.block_bytes.ilog2() as u8; // DATA SEGMENT GRANULARITY
    data[43] = 2;
    data.extend_from_slice(&[SEGMENT_TYPE, DISK_TYPE]);
    data[3] = (data.len() - 4) as u8;
    Ok(Plan::ready(data, call.cdb.u32(10)))
}

/// The Third-party Copy page behind its header (SPC-4, 7.8.17).
pub(super) fn page(block_bytes: u32) -> Vec<u8> {
    let mut commands = vec![0];
    for opcode in [0x83, 0x84] {
        let actions = opcode::with(opcode).iter().filter_map(|command| command.action);
        commands.extend_from_slice(&[opcode, actions.clone().count() as u8]);
        commands.extend(actions);
    }
    commands[0] = (commands.len() - 1) as u8;
    let mut limits = vec![0; 28];
    limits[4..6].copy_from_slice(&(DISKS_MAX as u16).to_be_bytes());
    limits[6..8].copy_from_slice(&(SEGMENTS_MAX as u16).to_be_bytes());
    limits[8..12].copy_from_slice(&(LISTS_BYTES_MAX as u32).to_be_bytes());
    let mut operations = vec![0; 32];
    operations[3] = COPIES_MAX;
    operations[7] = COPIES_MAX;
    operations[12] = block_bytes.ilog2() as u8; // DATA SEGMENT GRANULARITY
    [
        descriptor(0x0001, commands),
        descriptor(0x0004, limits),
        descriptor(0x0008, vec![2, SEGMENT_TYPE, DISK_TYPE]),
        descriptor(0x000c, vec![0, 0]), // No CSCD IDs but the places in the list.
        descriptor(0x8001, operations),
    ]
    .concat()
}

fn descriptor(kind: u16, mut content: Vec<u8>) -> Vec<u8> {
    content.resize(content.len().next_multiple_of(4), 0);
    let length = u16::try_from(content.len()).expect("a short descriptor");
    [&kind.to_be_bytes()[..], &length.to_be_bytes(), &content].concat()
}
