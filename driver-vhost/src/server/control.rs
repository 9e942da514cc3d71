//! The front end's messages ("Front-end message types"). The `vhost` crate reads and answers them, and blocks while it does; so each
//! connection has a thread for them, on which nobody else waits.

use super::SetupError;
use super::connection::Shared;
use super::memory::{self, Memory, REGIONS_MAX};
use super::session::{Phase, Session};
use super::vring::{Kick, Running, Vring};
use crate::protocol::{QUEUES_MAX, RING_EVENT_IDX};
use crate::ring::{InflightRegion, Layout, Ring};
use std::fs::File;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex};
use vhost::VhostUserMemoryRegionBase;
use vhost::vhost_user::message::{
    VhostTransferStateDirection, VhostTransferStatePhase, VhostUserConfigFlags, VhostUserInflight, VhostUserLog,
    VhostUserMemoryRegion, VhostUserProtocolFeatures, VhostUserShMemConfig, VhostUserSharedMsg,
    VhostUserSingleMemoryRegion, VhostUserVirtioFeatures, VhostUserVringAddrFlags, VhostUserVringState,
};
use vhost::vhost_user::{BackendReqHandler, Error, GpuBackend, Result, VhostUserBackendReqHandlerMut};

const PROTOCOL_FEATURES: u64 = VhostUserVirtioFeatures::PROTOCOL_FEATURES.bits();
const NOT_OFFERED: Error = Error::InvalidOperation("of a feature that was not offered");

/// Answers until the connection ends, and says why it has. Within a tokio runtime.
pub fn serve(socket: UnixStream, shared: &Arc<Shared>) -> Error {
    let control = Control { shared: shared.clone(), features: 0, memory: Memory::default(), inflight: None };
    let mut handler = BackendReqHandler::from_stream(socket, Arc::new(Mutex::new(control)));
    loop {
        shared.announcer.await_message(&shared.socket);
        if let Err(error) = handler.handle_request() {
            return error;
        }
    }
}

struct Control {
    shared: Arc<Shared>,
    /// Those that the driver has accepted.
    features: u64,
    memory: Memory,
    inflight: Option<InflightRegion>,
}

impl From<SetupError> for Error {
    fn from(error: SetupError) -> Error {
        Error::ReqHandlerError(std::io::Error::other(error))
    }
}

impl Control {
    fn change<T>(&self, index: u32, change: impl FnOnce(&mut Vring) -> Result<T>) -> Result<T> {
        let mut session = self.shared.session();
        let changed = change(vring(&mut session, index)?);
        session.wake();
        changed
    }

    fn start(&self, index: u8, vring: &Vring) -> std::result::Result<Ring, SetupError> {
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
        ring.map_err(|source| SetupError::Ring { index, source })
    }

    /// Returns when nothing of the queue is in flight, with the next entry of its available ring.
    fn stop(&self, index: u32) -> Result<u16> {
        let mut session = self.shared.session();
        vring(&mut session, index)?.running.iter_mut().for_each(|running| running.is_stopping = true);
        session.wake();
        // In any other phase a request may have been left to the successor: the front end is told nothing, and the connection ends.
        let mut session = self.shared.wait_while(session, |session| match session.phase() {
            Phase::Serving => session.flight.has_any_of(index as usize) || session.vrings[index as usize].has_work(),
            Phase::Draining => true,
            Phase::Closed => false,
        });
        let vring = vring(&mut session, index)?;
        if let Some(running) = vring.running.take() {
            vring.base = running.ring.base();
        }
        Ok(vring.base)
    }

    fn remap(&self) {
        let mut session = self.shared.session();
        let running = session.vrings.iter_mut().filter_map(|vring| vring.running.as_mut());
        running.for_each(|running| running.ring.remap(&self.memory.guest));
    }
}

fn vring(session: &mut Session, index: u32) -> Result<&mut Vring> {
    if session.phase() == Phase::Closed {
        return Err(Error::Disconnected);
    }
    if index >= QUEUES_MAX.into() {
        return Err(SetupError::Queue { index }.into());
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

impl VhostUserBackendReqHandlerMut for Control {
    fn set_owner(&mut self) -> Result<()> {
        Ok(())
    }

    /// Deprecated; "it is recommended that back-ends either ignore this message, or use it to disable all rings".
    fn reset_owner(&mut self) -> Result<()> {
        self.shared.session().vrings.iter_mut().for_each(|vring| vring.is_enabled = false);
        Ok(())
    }

    fn get_features(&mut self) -> Result<u64> {
        Ok(self.shared.session().config.features() | PROTOCOL_FEATURES)
    }

    fn set_features(&mut self, features: u64) -> Result<()> {
        let unknown = features & !self.get_features()?;
        if unknown != 0 {
            return Err(SetupError::Features { unknown }.into());
        }
        self.features = features;
        Ok(())
    }

    fn get_protocol_features(&mut self) -> Result<VhostUserProtocolFeatures> {
        Ok(VhostUserProtocolFeatures::MQ
            | VhostUserProtocolFeatures::CONFIG
            | VhostUserProtocolFeatures::BACKEND_REQ
            | VhostUserProtocolFeatures::INFLIGHT_SHMFD
            | VhostUserProtocolFeatures::CONFIGURE_MEM_SLOTS)
    }

    /// The crate keeps them, and refuses messages of the others.
    fn set_protocol_features(&mut self, _features: u64) -> Result<()> {
        Ok(())
    }

    fn get_queue_num(&mut self) -> Result<u64> {
        Ok(QUEUES_MAX.into())
    }

    fn get_max_mem_slots(&mut self) -> Result<u64> {
        Ok(REGIONS_MAX as u64)
    }

    fn set_mem_table(
        &mut self,
        regions: &[VhostUserMemoryRegion],
        files: Vec<File>,
        _postcopy: Option<bool>,
    ) -> Result<Option<Vec<VhostUserMemoryRegionBase>>> {
        let mut memory = Memory::default();
        regions.iter().zip(files).try_for_each(|(region, file)| memory.add(region, file))?;
        self.memory = memory;
        self.remap();
        Ok(None)
    }

    fn add_mem_region(
        &mut self,
        region: &VhostUserSingleMemoryRegion,
        file: File,
        _postcopy: Option<bool>,
    ) -> Result<Option<VhostUserMemoryRegionBase>> {
        self.memory.add(region, file)?;
        self.remap();
        Ok(None)
    }

    fn remove_mem_region(&mut self, region: &VhostUserSingleMemoryRegion) -> Result<()> {
        self.memory.remove(region)?;
        self.remap();
        Ok(())
    }

    fn set_vring_num(&mut self, index: u32, size: u32) -> Result<()> {
        let size = u16::try_from(size).map_err(|_| Error::InvalidParam)?;
        self.change(index, |vring| {
            vring.size = size;
            Ok(())
        })
    }

    fn set_vring_addr(
        &mut self,
        index: u32,
        _flags: VhostUserVringAddrFlags,
        descriptors: u64,
        used: u64,
        available: u64,
        _log: u64,
    ) -> Result<()> {
        self.change(index, |vring| {
            vring.addresses = [descriptors, available, used];
            Ok(())
        })
    }

    fn set_vring_base(&mut self, index: u32, base: u32) -> Result<()> {
        let base = u16::try_from(base).map_err(|_| Error::InvalidParam)?;
        self.change(index, |vring| {
            vring.base = base;
            Ok(())
        })
    }

    fn get_vring_base(&mut self, index: u32) -> Result<VhostUserVringState> {
        Ok(VhostUserVringState::new(index, self.stop(index)?.into()))
    }

    /// Starts the queue, without waiting for a kick: after a reconnect the guest has given its last one long ago.
    fn set_vring_kick(&mut self, index: u8, kick: Option<File>) -> Result<()> {
        let kick = kick.ok_or(Error::InvalidOperation("queues are not polled"))?;
        let kick = Kick::new(kick).map_err(|source| SetupError::System { what: "wait for kicks", source })?;
        self.change(index.into(), |vring| {
            if let Some(running) = &mut vring.running {
                (running.kick, running.has_more) = (kick, true);
                return Ok(());
            }
            let ring = self.start(index, vring)?;
            vring.running = Some(Running { ring, kick, has_more: true, is_stopping: false, is_broken: false });
            vring.is_enabled |= self.features & PROTOCOL_FEATURES == 0;
            // A predecessor may have died between returning a request and saying so.
            vring.interrupt();
            Ok(())
        })?;
        self.shared.announcer.on_started();
        Ok(())
    }

    fn set_vring_call(&mut self, index: u8, call: Option<File>) -> Result<()> {
        let call = nonblocking(call)?;
        self.change(index.into(), |vring| {
            vring.call = call;
            // QEMU starts a queue first, and discards what was signalled on the descriptor that it then replaces.
            if vring.running.is_some() {
                vring.interrupt();
            }
            Ok(())
        })
    }

    fn set_vring_err(&mut self, index: u8, error: Option<File>) -> Result<()> {
        let error = nonblocking(error)?;
        self.change(index.into(), |vring| {
            vring.error = error;
            Ok(())
        })
    }

    fn set_vring_enable(&mut self, index: u32, is_enabled: bool) -> Result<()> {
        self.change(index, |vring| {
            vring.is_enabled = is_enabled;
            Ok(())
        })
    }

    fn get_config(&mut self, offset: u32, len: u32, _flags: VhostUserConfigFlags) -> Result<Vec<u8>> {
        let mut session = self.shared.session();
        session.config.size = session.device.info().size;
        if offset == 0 {
            self.shared.announcer.on_size_read(session.config.size);
        }
        session.config.read(offset as usize, len as usize).ok_or(Error::InvalidParam)
    }

    fn set_config(&mut self, offset: u32, bytes: &[u8], _flags: VhostUserConfigFlags) -> Result<()> {
        self.shared.session().config.write(offset as usize, bytes).then_some(()).ok_or(Error::InvalidParam)
    }

    fn get_inflight_fd(&mut self, asked: &VhostUserInflight) -> Result<(VhostUserInflight, File)> {
        let (told, file) = memory::create_inflight(asked)?;
        // QEMU hands it back before it starts a queue, but needn't.
        self.set_inflight_fd(&told, file.try_clone().map_err(Error::ReqHandlerError)?)?;
        Ok((told, file))
    }

    fn set_inflight_fd(&mut self, told: &VhostUserInflight, file: File) -> Result<()> {
        self.inflight = Some(memory::map_inflight(told, file)?);
        Ok(())
    }

    fn reset_device(&mut self) -> Result<()> {
        Err(NOT_OFFERED)
    }

    fn set_gpu_socket(&mut self, _: GpuBackend) -> Result<()> {
        Err(NOT_OFFERED)
    }

    fn get_shared_object(&mut self, _: VhostUserSharedMsg) -> Result<File> {
        Err(NOT_OFFERED)
    }

    fn set_device_state_fd(
        &mut self,
        _: VhostTransferStateDirection,
        _: VhostTransferStatePhase,
        _: File,
    ) -> Result<Option<File>> {
        Err(NOT_OFFERED)
    }

    fn check_device_state(&mut self) -> Result<()> {
        Err(NOT_OFFERED)
    }

    fn get_shmem_config(&mut self) -> Result<VhostUserShMemConfig> {
        Err(NOT_OFFERED)
    }

    fn set_log_base(&mut self, _: &VhostUserLog, _: File) -> Result<()> {
        Err(NOT_OFFERED)
    }
}
