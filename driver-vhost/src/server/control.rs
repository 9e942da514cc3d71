//! What the front end's messages do ("Front-end message types"). Some of them wait, for the front end or for the device; so each
//! connection has a thread for them, on which nobody else waits.

use super::SetupError;
use super::connection::Shared;
use super::memory::{self, Memory, REGIONS_MAX};
use super::message::{Message, MessageError, Reply};
use super::migration::{LOG_ALL, LOG_SHMFD};
use super::session::{Phase, Session};
use super::vring::{Kick, Running, Vring};
use crate::protocol::{QUEUES_MAX, RING_EVENT_IDX};
use crate::ring::{DirtyLog, InflightRegion, Layout, Ring};
use std::fs::File;
use std::sync::Arc;
use vhost::vhost_user::message::{
    FrontendReq, VhostUserConfig, VhostUserInflight, VhostUserMemory, VhostUserMemoryRegion, VhostUserProtocolFeatures,
    VhostUserU64, VhostUserVirtioFeatures, VhostUserVringAddr, VhostUserVringAddrFlags, VhostUserVringState,
};
use vm_memory::{ByteValued, GuestAddress};

const PROTOCOL_FEATURES: u64 = VhostUserVirtioFeatures::PROTOCOL_FEATURES.bits();
const REPLY_ACK: u64 = VhostUserProtocolFeatures::REPLY_ACK.bits();
const PROTOCOL_OFFERED: u64 = REPLY_ACK
    | VhostUserProtocolFeatures::MQ.bits()
    | VhostUserProtocolFeatures::CONFIG.bits()
    | VhostUserProtocolFeatures::BACKEND_REQ.bits()
    | VhostUserProtocolFeatures::INFLIGHT_SHMFD.bits()
    | VhostUserProtocolFeatures::CONFIGURE_MEM_SLOTS.bits();
/// Above the queue's index, in a message that sets an event descriptor.
const NO_DESCRIPTOR: u64 = 1 << 8;

type Result<T> = std::result::Result<T, SetupError>;

pub struct Control {
    pub shared: Arc<Shared>,
    /// Those that the driver has accepted.
    pub features: u64,
    pub protocol_features: u64,
    pub memory: Memory,
    pub inflight: Option<InflightRegion>,
    /// Kept while logging is off, because the front end can turn it on again without sending a log.
    pub log: Option<DirtyLog>,
    pub offers_log: bool,
}

impl Control {
    pub fn new(shared: Arc<Shared>, offers_log: bool) -> Control {
        Control {
            shared,
            features: 0,
            protocol_features: 0,
            memory: Memory::default(),
            inflight: None,
            log: None,
            offers_log,
        }
    }

    /// Waits for the next message and answers it. Within a tokio runtime. After an error the connection is to be closed.
    pub fn serve_one(&mut self) -> Result<()> {
        let mut message = Message::receive(&self.shared.socket)?;
        self.shared.announcer.on_message();
        if let Some(reply) = self.on_question(&mut message)? {
            return Ok(message.answer(&self.shared.socket, &reply)?);
        }
        let done = self.on_order(&mut message).and_then(|()| self.update_logging());
        if message.needs_reply && self.protocol_features & REPLY_ACK != 0 {
            message.answer(&self.shared.socket, &Reply::number(done.is_err().into()))?;
        }
        done
    }

    /// Whether each queue could be started anew as it runs. Not so while the front end replaces a region that one is in.
    pub fn is_settled(&self) -> bool {
        let is_mapped = |running: &Running| std::ptr::eq(running.ring.memory(), &*self.memory.guest);
        self.shared.sessions().all(|session| session.running().all(is_mapped))
    }

    /// `None` if it is not a message that has a reply of its own.
    fn on_question(&mut self, message: &mut Message) -> Result<Option<Reply>> {
        Ok(Some(match message.request {
            FrontendReq::GET_FEATURES => Reply::number(self.offered()),
            FrontendReq::GET_PROTOCOL_FEATURES => Reply::number(self.protocol_offered()),
            FrontendReq::GET_QUEUE_NUM => Reply::number(QUEUES_MAX.into()),
            FrontendReq::GET_MAX_MEM_SLOTS => Reply::number(REGIONS_MAX as u64),
            FrontendReq::GET_VRING_BASE => {
                let index = message.take::<VhostUserVringState>()?.index;
                Reply::of(VhostUserVringState::new(index, self.stop(index)?.into()).as_slice())
            }
            FrontendReq::GET_CONFIG => self.get_config(message.take()?),
            FrontendReq::GET_INFLIGHT_FD => self.get_inflight(&message.take()?)?,
            FrontendReq::SET_LOG_BASE if self.offers_log => self.set_log_base(message)?,
            _ => return Ok(None),
        }))
    }

    fn on_order(&mut self, message: &mut Message) -> Result<()> {
        match message.request {
            FrontendReq::SET_OWNER => {}
            // Deprecated; "it is recommended that back-ends either ignore this message, or use it to disable all rings".
            FrontendReq::RESET_OWNER => self.for_each_vring(|vring| vring.is_enabled = false),
            FrontendReq::SET_FEATURES => self.set_features(message.take::<VhostUserU64>()?.value)?,
            FrontendReq::SET_PROTOCOL_FEATURES => self.set_protocol_features(message.take::<VhostUserU64>()?.value)?,
            FrontendReq::SET_BACKEND_REQ_FD => self.shared.announcer.on_channel(message.take_file()?.into()),
            FrontendReq::SET_CONFIG => self.set_config(message)?,
            FrontendReq::SET_INFLIGHT_FD => {
                self.inflight = Some(memory::map_inflight(&message.take()?, message.take_file()?)?)
            }
            FrontendReq::SET_MEM_TABLE | FrontendReq::ADD_MEM_REG | FrontendReq::REM_MEM_REG => {
                self.change_memory(message)?
            }
            FrontendReq::SET_VRING_NUM => {
                let (index, size) = take_number(message)?;
                self.change(index, |vring| vring.size = size)?
            }
            FrontendReq::SET_VRING_BASE => {
                let (index, base) = take_number(message)?;
                self.change(index, |vring| vring.base = base)?
            }
            FrontendReq::SET_VRING_ENABLE => {
                let (index, is_enabled) = take_number(message)?;
                self.change(index, |vring| vring.is_enabled = is_enabled != 0)?
            }
            FrontendReq::SET_VRING_ADDR => {
                let VhostUserVringAddr { index, flags, descriptor, available, used, log } = message.take()?;
                let is_logged = flags & VhostUserVringAddrFlags::VHOST_VRING_F_LOG.bits() != 0;
                self.change(index, |vring| {
                    vring.addresses = [descriptor, available, used];
                    vring.used_log_address = is_logged.then_some(GuestAddress(log));
                })?
            }
            FrontendReq::SET_VRING_KICK => take_event(message).and_then(|(index, kick)| self.set_kick(index, kick))?,
            FrontendReq::SET_VRING_CALL => take_event(message).and_then(|(index, call)| self.set_call(index, call))?,
            FrontendReq::SET_VRING_ERR => take_event(message).and_then(|(index, err)| self.set_error(index, err))?,
            request => return Err(SetupError::NotOffered(request)),
        }
        Ok(())
    }

    fn offered(&self) -> u64 {
        self.shared.config().features() | PROTOCOL_FEATURES | if self.offers_log { LOG_ALL } else { 0 }
    }

    fn protocol_offered(&self) -> u64 {
        PROTOCOL_OFFERED | if self.offers_log { LOG_SHMFD } else { 0 }
    }

    pub fn set_features(&mut self, features: u64) -> Result<()> {
        self.features = among(features, self.offered())?;
        Ok(())
    }

    pub fn set_protocol_features(&mut self, features: u64) -> Result<()> {
        self.protocol_features = among(features, self.protocol_offered())?;
        Ok(())
    }

    fn get_config(&self, asked: VhostUserConfig) -> Reply {
        let config = self.shared.config();
        if asked.offset == 0 {
            self.shared.announcer.on_size_read(config.size);
        }
        let bytes = config.read(asked.offset as usize, asked.size as usize);
        // An empty payload is the error.
        bytes.map_or_else(Reply::default, |bytes| Reply::of(&[asked.as_slice(), &bytes].concat()))
    }

    fn set_config(&self, message: &mut Message) -> Result<()> {
        let VhostUserConfig { offset, size, .. } = message.take()?;
        let bytes = message.take_bytes(size as usize)?;
        let is_written = self.shared.sessions().all(|mut session| session.config.write(offset as usize, &bytes));
        is_written.then_some(()).ok_or(MessageError::Payload(message.request).into())
    }

    fn get_inflight(&mut self, asked: &VhostUserInflight) -> Result<Reply> {
        let (told, file) = memory::create_inflight(asked)?;
        // QEMU hands it back before it starts a queue, but needn't.
        let ours = file.try_clone().map_err(|source| SetupError::System {
            what: "duplicate the descriptor of the in-flight region",
            source,
        })?;
        self.inflight = Some(memory::map_inflight(&told, ours)?);
        // Field by field, since the structure ends in padding.
        let place = [told.mmap_size, told.mmap_offset].map(u64::to_ne_bytes);
        let shape = [told.num_queues, told.queue_size, 0, 0].map(u16::to_ne_bytes);
        Ok(Reply { payload: [place.as_flattened(), shape.as_flattened()].concat(), file: Some(file) })
    }

    fn change_memory(&mut self, message: &mut Message) -> Result<()> {
        if message.request == FrontendReq::SET_MEM_TABLE {
            let mut memory = Memory::default();
            for _ in 0..message.take::<VhostUserMemory>()?.num_regions {
                memory.add(&message.take()?, message.take_file()?)?;
            }
            self.memory = memory;
        } else {
            let (_padding, region): (VhostUserU64, VhostUserMemoryRegion) = (message.take()?, message.take()?);
            match message.request {
                FrontendReq::ADD_MEM_REG => self.memory.add(&region, message.take_file()?)?,
                _ => self.memory.remove(&region)?,
            }
        }
        self.for_each_vring(|vring| {
            vring.running.iter_mut().for_each(|running| running.ring.remap(&self.memory.guest))
        });
        Ok(())
    }

    pub fn for_each_vring(&self, mut visit: impl FnMut(&mut Vring)) {
        self.shared.sessions().for_each(|mut session| session.vrings.iter_mut().for_each(&mut visit));
    }

    pub fn change<T>(&self, index: u32, change: impl FnOnce(&mut Vring) -> T) -> Result<T> {
        let mut session = self.shared.worker_of(index as usize).session();
        let changed = change(vring(&mut session, index)?);
        session.wake();
        Ok(changed)
    }

    /// Starts the queue, without waiting for a kick: after a reconnect the guest has given its last one long ago.
    pub fn set_kick(&self, index: u8, kick: Option<File>) -> Result<()> {
        // The descriptor is registered with the runtime that is entered.
        let _entered = self.shared.worker_of(index.into()).runtime.enter();
        let kick = Kick::new(kick.ok_or(SetupError::Polling { index })?);
        let kick = kick.map_err(|source| SetupError::System { what: "wait for kicks", source })?;
        self.change(index.into(), |vring| -> Result<()> {
            if let Some(running) = &mut vring.running {
                (running.kick, running.has_more) = (kick, true);
                return Ok(());
            }
            let ring = self.start(index, vring)?;
            vring.running =
                Some(Running { ring, kick, has_more: true, polled_until: None, is_stopping: false, is_broken: false });
            vring.is_enabled |= self.features & PROTOCOL_FEATURES == 0;
            // A predecessor may have died between returning a request and saying so.
            vring.interrupt();
            Ok(())
        })??;
        self.shared.announcer.on_started();
        Ok(())
    }

    pub fn set_call(&self, index: u8, call: Option<File>) -> Result<()> {
        let call = nonblocking(call)?;
        self.change(index.into(), |vring| {
            vring.call = call;
            // QEMU starts a queue first, and discards what was signalled on the descriptor that it then replaces.
            if vring.running.is_some() {
                vring.interrupt();
            }
        })
    }

    pub fn set_error(&self, index: u8, error: Option<File>) -> Result<()> {
        let error = nonblocking(error)?;
        self.change(index.into(), |vring| vring.error = error)
    }

    fn start(&self, index: u8, vring: &Vring) -> Result<Ring> {
        let [descriptors, available, used] = vring.addresses.map(|address| self.memory.translate(address));
        let layout = Layout {
            size: vring.size,
            descriptors: descriptors?,
            available: available?,
            used: used?,
            base: vring.base,
            has_event_index: self.features & RING_EVENT_IDX != 0,
        };
        let record = self.inflight.as_ref().map(|region| {
            region.record(index.into(), vring.size).ok_or(SetupError::NoRecord { index, size: vring.size })
        });
        let ring = Ring::start(self.memory.guest.clone(), layout, record.transpose()?);
        let mut ring = ring.map_err(|source| SetupError::Ring { index, source })?;
        ring.set_log(self.active_log().cloned(), vring.used_log_address);
        Ok(ring)
    }

    /// Returns when nothing of the queue is in flight, with the next entry of its available ring.
    fn stop(&self, index: u32) -> Result<u16> {
        self.change(index, |vring| vring.running.iter_mut().for_each(|running| running.is_stopping = true))?;
        // In any other phase a request may have been left to the successor: the front end is told nothing, and the connection ends.
        let mut session = self.shared.worker_of(index as usize).wait_while(|session| match session.phase() {
            Phase::Serving => session.flight.has_any_of(index as usize) || session.vrings[index as usize].has_work(),
            Phase::Parking | Phase::Draining => true,
            Phase::Closed => false,
        });
        let vring = vring(&mut session, index)?;
        if let Some(running) = vring.running.take() {
            vring.base = running.ring.base();
        }
        Ok(vring.base)
    }
}

fn among(features: u64, offered: u64) -> Result<u64> {
    match features & !offered {
        0 => Ok(features),
        unknown => Err(SetupError::Features { unknown }),
    }
}

/// A queue, and a number that split queues have 16 bits for.
fn take_number(message: &mut Message) -> Result<(u32, u16)> {
    let VhostUserVringState { index, num } = message.take()?;
    Ok((index, num.try_into().map_err(|_| MessageError::Payload(message.request))?))
}

/// A queue, and one of its event descriptors.
fn take_event(message: &mut Message) -> Result<(u8, Option<File>)> {
    let value = message.take::<VhostUserU64>()?.value;
    Ok((value.to_le_bytes()[0], (value & NO_DESCRIPTOR == 0).then(|| message.take_file()).transpose()?))
}

fn vring(session: &mut Session, index: u32) -> Result<&mut Vring> {
    if session.phase() == Phase::Closed {
        return Err(MessageError::Ended.into());
    }
    if index >= QUEUES_MAX.into() {
        return Err(SetupError::Queue { index });
    }
    let index = index as usize;
    if session.vrings.len() <= index {
        session.vrings.resize_with(index + 1, Vring::default);
    }
    Ok(&mut session.vrings[index])
}

/// The data path writes to it, on a thread that others need.
fn nonblocking(event: Option<File>) -> Result<Option<File>> {
    let set = event.iter().try_for_each(|event| rustix::io::ioctl_fionbio(event, true));
    set.map_err(|errno| SetupError::System { what: "use an event descriptor", source: errno.into() })?;
    Ok(event)
}
