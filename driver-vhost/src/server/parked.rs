//! All that a server knows of a socket and of its front end at rest, for another process (docs/decisions/066-restart-in-place.md).
//! Another version of the program reads it: fields may only be added, with defaults.
//!
//! P1: a front end is restored by the code that serves its messages, so the successor accepts nothing that it would have refused.

use super::SetupError;
use super::control::Control;
use super::memory::{map_inflight, map_log};
use super::migration::{LOG_ALL, LOG_SHMFD};
use super::vring::Vring;
use crate::ring::DirtyLog;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::os::fd::{AsFd, OwnedFd};
use vhost::vhost_user::message::{VhostUserInflight, VhostUserLog, VhostUserMemoryRegion};
use vm_memory::GuestAddress;

/// What [`Export::hand_over`](super::Export::hand_over) gives.
#[derive(Debug)]
pub struct Handover {
    pub descriptors: Vec<OwnedFd>,
    pub parked: Parked,
}

/// Says what the descriptors are.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Parked {
    pub(super) listener: Place,
    /// A connection that was accepted, and of which nothing was read.
    pub(super) waiting: Option<Place>,
    pub(super) front_end: Option<FrontEnd>,
}

/// Among the descriptors.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place(usize);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FrontEnd {
    pub socket: Place,
    features: u64,
    protocol_features: u64,
    writeback: bool,
    channel: Option<Place>,
    /// The disk's size as the front end has last read it.
    size_read: Option<u64>,
    regions: Vec<Region>,
    record: Option<Record>,
    queues: Vec<Queue>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    log: Option<Log>,
}

/// The dirty log. A version that would ignore it refuses the feature `LOG_SHMFD` (P1), so the front end reconnects and negotiates anew.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Log {
    file: Place,
    offset: u64,
    len: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Region {
    file: Place,
    offset: u64,
    len: u64,
    guest_address: u64,
    user_address: u64,
}

/// Of requests in flight.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    file: Place,
    offset: u64,
    queues: u16,
    queue_size: u16,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Queue {
    size: u16,
    addresses: [u64; 3],
    base: u16,
    is_enabled: bool,
    /// Of one that runs.
    kick: Option<Place>,
    call: Option<Place>,
    error: Option<Place>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    used_log_address: Option<u64>,
}

/// Copies go in and come out, so whoever fails half way has taken nothing from anybody.
#[derive(Debug, Default)]
pub struct Descriptors(pub Vec<OwnedFd>);

impl Descriptors {
    pub fn put(&mut self, descriptor: impl AsFd) -> Result<Place, SetupError> {
        self.0.push(copy(descriptor)?);
        Ok(Place(self.0.len() - 1))
    }

    pub fn get<T: From<OwnedFd>>(&self, Place(place): Place) -> Result<T, SetupError> {
        copy(self.0.get(place).ok_or(SetupError::NotHandedOver { place })?).map(T::from)
    }

    fn put_any(&mut self, descriptor: Option<impl AsFd>) -> Result<Option<Place>, SetupError> {
        descriptor.map(|descriptor| self.put(descriptor)).transpose()
    }

    fn get_any(&self, place: Option<Place>) -> Result<Option<File>, SetupError> {
        place.map(|place| self.get(place)).transpose()
    }
}

fn copy(descriptor: impl AsFd) -> Result<OwnedFd, SetupError> {
    descriptor.as_fd().try_clone_to_owned().map_err(|source| SetupError::System { what: "copy a descriptor", source })
}

impl Parked {
    pub fn has_front_end(&self) -> bool {
        self.front_end.is_some()
    }
}

impl FrontEnd {
    /// Of a connection at rest.
    pub fn of(control: &Control, descriptors: &mut Descriptors) -> Result<FrontEnd, SetupError> {
        let mut regions = Vec::new();
        for (region, file) in control.memory.regions() {
            regions.push(Region {
                file: descriptors.put(file)?,
                offset: region.mmap_offset,
                len: region.memory_size,
                guest_address: region.guest_phys_addr,
                user_address: region.user_addr,
            });
        }
        let mut record = None;
        if let Some(region) = &control.inflight {
            let mapped = region.mapping.file_offset().expect("a front end's record is in a file");
            let (file, offset) = (descriptors.put(mapped.file())?, mapped.start());
            record = Some(Record { file, offset, queues: region.queues, queue_size: region.queue_size });
        }
        let mut log = None;
        if let Some(DirtyLog { mapping }) = &control.log {
            let mapped = mapping.file_offset().expect("a front end's log is in a file");
            log =
                Some(Log { file: descriptors.put(mapped.file())?, offset: mapped.start(), len: mapping.size() as u64 });
        }
        let (channel, size_read) = control.shared.announcer.take();
        let count = control.shared.sessions().map(|session| session.vrings.len()).max().unwrap_or(0);
        let queues = (0..).take(count).map(|index| control.change(index, |vring| Queue::of(vring, descriptors))?);
        let queues = queues.collect::<Result<_, _>>()?;
        Ok(FrontEnd {
            socket: descriptors.put(&control.shared.socket)?,
            features: control.features,
            protocol_features: control.protocol_features,
            writeback: control.shared.config().writeback,
            channel: descriptors.put_any(channel)?,
            size_read,
            regions,
            record,
            log,
            queues,
        })
    }

    /// Into a connection that has had no message, and whose data path doesn't run yet (P1).
    pub fn restore(&self, control: &mut Control, descriptors: &Descriptors) -> Result<(), SetupError> {
        // An offer cannot be withdrawn from a front end that stays connected.
        control.offers_log |= self.protocol_features & LOG_SHMFD != 0 || self.features & LOG_ALL != 0;
        control.set_features(self.features)?;
        control.set_protocol_features(self.protocol_features)?;
        control.shared.sessions().for_each(|mut session| session.config.writeback = self.writeback);
        if let Some(channel) = self.channel {
            control.shared.announcer.on_channel(descriptors.get(channel)?);
        }
        if let Some(size) = self.size_read {
            control.shared.announcer.on_size_read(size);
        }
        for &Region { file, offset, len, guest_address, user_address } in &self.regions {
            let region = VhostUserMemoryRegion::new(guest_address, len, user_address, offset);
            control.memory.add(&region, descriptors.get(file)?)?;
        }
        if let Some(Record { file, offset, queues, queue_size }) = self.record {
            // Its length follows from its shape.
            let told = VhostUserInflight::new(0, offset, queues, queue_size);
            control.inflight = Some(map_inflight(&told, descriptors.get(file)?)?);
        }
        if let Some(Log { file, offset, len }) = self.log {
            control.log = Some(map_log(&VhostUserLog::new(len, offset), descriptors.get(file)?)?);
        }
        (0..=u8::MAX).zip(&self.queues).try_for_each(|(index, queue)| queue.restore(index, control, descriptors))?;
        control.update_logging()
    }
}

impl Queue {
    fn of(vring: &Vring, descriptors: &mut Descriptors) -> Result<Queue, SetupError> {
        // One that was given up goes as one that is stopped: neither is served until the front end starts it again.
        let served = vring.running.as_ref().filter(|running| !running.is_broken);
        Ok(Queue {
            size: vring.size,
            addresses: vring.addresses,
            base: vring.running.as_ref().map_or(vring.base, |running| running.ring.base()),
            is_enabled: vring.is_enabled,
            kick: descriptors.put_any(served.map(|running| &running.kick))?,
            call: descriptors.put_any(vring.call.as_ref())?,
            error: descriptors.put_any(vring.error.as_ref())?,
            used_log_address: vring.used_log_address.map(|address| address.0),
        })
    }

    fn restore(&self, index: u8, control: &Control, descriptors: &Descriptors) -> Result<(), SetupError> {
        control.change(index.into(), |vring| {
            (vring.size, vring.addresses, vring.base) = (self.size, self.addresses, self.base);
            vring.used_log_address = self.used_log_address.map(GuestAddress);
        })?;
        control.set_call(index, descriptors.get_any(self.call)?)?;
        control.set_error(index, descriptors.get_any(self.error)?)?;
        if let Some(kick) = self.kick {
            control.set_kick(index, Some(descriptors.get(kick)?))?;
        }
        control.change(index.into(), |vring| vring.is_enabled = self.is_enabled)
    }
}
