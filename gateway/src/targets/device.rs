//! A target's volume as a front end sees it, whichever gateway owns it. Sessions keep the device of an earlier
//! owner until they need the data, so all devices of a target take their size from one [`TargetVolume`].

use ashlar_client::{OpenVolume, Placement};
use ashlar_types::{BlockDevice, BlockError, BlockRequest, Completions, DeviceInfo};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Instant;

pub struct TargetVolume {
    /// Also held while another gateway owns the volume, so that it comes back to its sessions' thread.
    pub placement: Arc<Placement>,
    state: Mutex<State>,
}

struct State {
    seen: Observation,
    open: Weak<OpenVolume>,
}

/// What the metadata service said about a volume.
pub struct Observation {
    pub asked: Instant,
    pub info: DeviceInfo,
    pub is_here: bool,
}

struct Device {
    volume: Arc<TargetVolume>,
    open: Option<Arc<OpenVolume>>,
}

impl TargetVolume {
    pub fn new(placement: Arc<Placement>, seen: Observation) -> Arc<TargetVolume> {
        Arc::new(TargetVolume { placement, state: Mutex::new(State { seen, open: Weak::new() }) })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Without `open`, another gateway owns the volume, and the device refuses all requests.
    pub fn device(self: Arc<Self>, open: Option<Arc<OpenVolume>>) -> Arc<dyn BlockDevice> {
        if let Some(open) = &open {
            self.state().open = Arc::downgrade(open);
        }
        Arc::new(Device { volume: self, open })
    }

    /// Ignores a reply that a newer one has overtaken.
    pub fn observe(&self, seen: Observation) {
        let mut state = self.state();
        if seen.asked >= state.seen.asked {
            state.seen = seen;
        }
    }

    /// The open volume, while this gateway owns it.
    pub fn open(&self) -> Option<Arc<OpenVolume>> {
        let state = self.state();
        state.open.upgrade().filter(|open| state.seen.is_here && !open.is_fenced())
    }
}

impl Device {
    /// Whether the volume has grown since `open` lost it. `open` would refuse the new blocks as out of range without
    /// asking an OSD, and initiators do not retry that error.
    fn has_outgrown(&self, open: &Arc<OpenVolume>) -> bool {
        let is_current = self.volume.open().is_some_and(|current| Arc::ptr_eq(&current, open));
        !is_current && open.info().size < self.info().size
    }
}

impl BlockDevice for Device {
    fn info(&self) -> DeviceInfo {
        self.volume.open().map_or_else(|| self.volume.state().seen.info.clone(), |open| open.info())
    }

    fn submit(&self, request: BlockRequest, completions: &Arc<dyn Completions>) {
        match &self.open {
            Some(open) if !self.has_outgrown(open) => open.submit(request, completions),
            _ => completions.complete(request.tag, Err(BlockError::Fenced)),
        }
    }

    fn tell_waits(&self) {
        self.open.iter().for_each(|open| open.tell_waits());
    }
}
