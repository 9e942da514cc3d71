//! What all initiators of one disk share, at one gateway: the way in for commands, and for news from outside.

use super::opcode::{self, Command};
use super::sense::{Sense, SenseKey, code};
use super::state::State;
use super::task::{Plan, Task};
use super::{Cdb, Concern, Identity, Nexus, NexusId, PortGroup, Reservations, Reset, Response, inquiry};
use ashlar_types::DeviceInfo;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

/// A disk at one gateway. Locks inside for moments only.
#[derive(Debug)]
pub struct LogicalUnit {
    pub(super) unit: Arc<Unit>,
}

#[derive(Debug)]
pub(super) struct Unit {
    /// The length of a logical block: the volume's sector size.
    pub block_bytes: u32,
    state: Mutex<State>,
    /// Grows whenever someone may do less than before, so that commands notice without the lock.
    restrictions: AtomicU64,
    /// How many resets that came to other gateways are known here.
    resets: AtomicU64,
}

/// What a command is planned from.
pub(super) struct Call<'a> {
    pub unit: &'a Unit,
    pub nexus: NexusId,
    pub cdb: &'a Cdb,
    /// How many bytes the initiator would send.
    pub sent: u32,
    look: &'a dyn Fn() -> DeviceInfo,
    /// How many blocks the disk had when the command was admitted.
    blocks: u64,
    write_protection: Option<u16>,
}

impl LogicalUnit {
    pub fn new(identity: Identity, reservations: Reservations, info: &DeviceInfo) -> LogicalUnit {
        let block_bytes = info.sector_size.bytes();
        let state = State::new(identity, reservations, info, block_bytes);
        let (state, restrictions, resets) = (Mutex::new(state), AtomicU64::new(0), AtomicU64::new(0));
        LogicalUnit { unit: Arc::new(Unit { block_bytes, state, restrictions, resets }) }
    }

    /// The length of a logical block.
    pub fn block_bytes(&self) -> u32 {
        self.unit.block_bytes
    }

    /// An I_T nexus begins: a session has logged in. Its first command gets a unit attention.
    pub fn join(&self, nexus: Nexus) -> NexusId {
        self.unit.state().join(nexus)
    }

    /// It has ended, and its tasks with it. Then ask [`LogicalUnit::lapsed`].
    pub fn leave(&self, nexus: NexusId) {
        self.unit.state().leave(nexus);
    }

    /// `lun`: the 8 bytes of the request. `sent`: what the initiator would send, its `ExpectedDataTransferLength` of a write, else 0. `look` asks the device how it
    /// is now; called only where that matters.
    pub fn admit(
        &self,
        nexus: NexusId,
        lun: [u8; 8],
        cdb: &Cdb,
        sent: u32,
        look: &dyn Fn() -> DeviceInfo,
    ) -> Result<Task, Response> {
        let restrictions = self.unit.restrictions();
        match self.unit.plan(nexus, lun, cdb, sent, look) {
            Ok((command, plan)) => Ok(Task { unit: self.unit.clone(), nexus, command, restrictions, plan }),
            Err(mut response) => {
                self.unit.word(&mut response);
                Err(response)
            }
        }
    }

    /// What a command is about, as far as that is known.
    pub fn concern(lun: [u8; 8], cdb: &Cdb) -> Concern {
        if !is_lun_0(lun) {
            return Concern::Path;
        }
        opcode::find(cdb).map_or(Concern::Path, Command::concern)
    }

    /// Whether this gateway has the disk. While another one has it, the reservations here may be old: nobody is refused by them.
    pub fn set_here(&self, is_here: bool) {
        self.unit.state().is_here = is_here;
    }

    /// The device as it is now. To be called now and then, so that a resize becomes a unit attention.
    pub fn observe(&self, info: &DeviceInfo) {
        self.unit.observe(info);
    }

    /// A reset has come; [`LogicalUnit::lapsed`] has what tells the other gateways of it.
    pub fn announce(&self, kind: Reset) {
        self.unit.state().announce(kind);
    }

    /// The server has aborted the tasks of all. Then ask [`LogicalUnit::lapsed`].
    pub fn reset(&self, kind: Reset) {
        self.unit.state().reset(kind);
    }

    /// Another number as soon as a reset is known here that came to another gateway: it has ended what had come before.
    pub fn resets(&self) -> u64 {
        self.unit.resets.load(Ordering::SeqCst)
    }

    /// CLEAR TASK SET by one nexus has ended commands of others, silently as TAS of the control mode page says: they get a unit attention.
    pub fn tasks_cleared(&self, by: NexusId, of: &[NexusId]) {
        let mut state = self.unit.state();
        for nexus in of.iter().filter(|nexus| **nexus != by) {
            state.tell(*nexus, code::COMMANDS_CLEARED_BY_ANOTHER_INITIATOR);
        }
    }

    /// What the reservations are here, for people, and for the shell to compare.
    pub fn reservations(&self) -> Reservations {
        self.unit.state().reservations().clone()
    }

    /// These are durable, and another gateway made them. Returns those who may do less now: this gateway obeys when what their commands have at a device, or
    /// are asking for right now, has been answered. Older ones than it has change nothing, but whoever is kept out is to be waited for all the same.
    pub fn obey(&self, reservations: Reservations) -> Vec<NexusId> {
        self.unit.install(reservations, None)
    }

    /// What is to be kept because a RESERVE ended with its session, or a reset has come. What became of it goes to `obey`: the same if it was kept, what holds if
    /// another gateway was first; then ask again.
    pub fn lapsed(&self) -> Option<Reservations> {
        self.unit.state().lapsed()
    }

    /// The target port groups are others now, or in another state.
    pub fn set_groups(&self, groups: Vec<PortGroup>) {
        let mut state = self.unit.state();
        if state.identity.groups != groups {
            state.identity.groups = groups;
            state.tell_others(None, code::ASYMMETRIC_ACCESS_STATE_CHANGED);
        }
    }

    /// A refusal by the transport, in the form that the initiators want.
    pub fn refuse(&self, key: SenseKey, code: u16) -> Response {
        let mut response = Sense::new(key, code).into();
        self.unit.word(&mut response);
        response
    }
}

impl Unit {
    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("nobody panics with it")
    }

    pub fn restrictions(&self) -> u64 {
        self.restrictions.load(Ordering::SeqCst)
    }

    /// Gives sense data the form that the control mode page asks for.
    pub fn word(&self, response: &mut Response) {
        if let Some(sense) = &mut response.sense {
            sense.in_descriptors = self.state().modes.sense_in_descriptors;
        }
    }

    pub fn observe(&self, info: &DeviceInfo) {
        let blocks = info.size / u64::from(self.block_bytes);
        let mut state = self.state();
        if state.blocks != blocks {
            state.blocks = blocks;
            state.tell_others(None, code::CAPACITY_DATA_HAS_CHANGED);
        }
        state.read_only = info.read_only;
    }

    /// Durable reservations come into force, unless these or newer ones are already. Returns who has to be through with the disk before anybody answers for them,
    /// but for `by`, whose command made them: those who may do less now, or all who are kept out if someone else was first and may still be waiting for them.
    pub fn install(&self, reservations: Reservations, by: Option<NexusId>) -> Vec<NexusId> {
        let mut state = self.state();
        if reservations.revision <= state.reservations().revision {
            return state.kept_out(by);
        }
        let reset = state.news(&reservations);
        let losers = state.install(reservations, by);
        if let Some(kind) = reset {
            state.begin_anew(kind);
            self.resets.fetch_add(1, Ordering::SeqCst);
        }
        self.restrictions.fetch_add(u64::from(!losers.is_empty()), Ordering::SeqCst);
        losers
    }

    fn plan(
        &self,
        nexus: NexusId,
        lun: [u8; 8],
        cdb: &Cdb,
        sent: u32,
        look: &dyn Fn() -> DeviceInfo,
    ) -> Result<(&'static Command, Plan), Response> {
        let found = opcode::find(cdb);
        if !is_lun_0(lun) {
            let command = found.map_err(|_| inquiry::no_such_unit())?;
            return Ok((command, inquiry::elsewhere(command, cdb)?));
        }
        let mut state = self.state();
        state.admit(nexus, found.as_ref().ok().copied())?;
        let (blocks, write_protection) = (state.blocks, state.write_protection());
        drop(state);
        let command = found?;
        command.check(cdb)?;
        let call = Call { unit: self, nexus, cdb, sent, look, blocks, write_protection };
        Ok((command, (command.plan)(&call)?))
    }
}

impl Call<'_> {
    /// Asks the device how it is now.
    pub fn look(&self) {
        self.unit.observe(&(self.look)());
    }

    /// The bytes of a range of blocks, if the device has them (S2). An empty one may lie at the very end.
    pub fn range(&self, lba: u64, blocks: u64) -> Result<(u64, u64), Sense> {
        let fits = |count: u64| lba.checked_add(blocks).is_some_and(|end| end <= count);
        if !fits(self.blocks) {
            self.look();
            if !fits(self.unit.state().blocks) {
                return Err(Sense::new(SenseKey::IllegalRequest, code::LBA_OUT_OF_RANGE));
            }
        }
        let block = u64::from(self.unit.block_bytes);
        Ok((lba * block, blocks * block))
    }

    pub fn writable(&self) -> Result<(), Sense> {
        self.write_protection.map_or(Ok(()), |code| Err(Sense::new(SenseKey::DataProtect, code)))
    }
}

/// Peripheral device addressing and flat space addressing can both say it (SAM-5, 4.7).
pub(crate) fn is_lun_0(lun: [u8; 8]) -> bool {
    matches!(lun, [0x00 | 0x40, 0, 0, 0, 0, 0, 0, 0])
}
