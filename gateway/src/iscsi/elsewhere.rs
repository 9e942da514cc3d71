//! A volume that another gateway has: as a disk that can be asked how large it is.

use ashlar_types::{BlockDevice, BlockError, BlockRequest, Completions, DeviceInfo};
use std::sync::{Arc, Mutex, PoisonError};

pub struct Elsewhere {
    info: Mutex<DeviceInfo>,
}

impl Elsewhere {
    pub fn new(info: DeviceInfo) -> Elsewhere {
        Elsewhere { info: Mutex::new(info) }
    }

    pub fn learn(&self, info: DeviceInfo) {
        *self.info.lock().unwrap_or_else(PoisonError::into_inner) = info;
    }
}

impl BlockDevice for Elsewhere {
    fn info(&self) -> DeviceInfo {
        self.info.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn submit(&self, request: BlockRequest, completions: &Arc<dyn Completions>) {
        completions.complete(request.tag, Err(BlockError::Fenced));
    }
}
