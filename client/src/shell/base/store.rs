//! Where the blocks of a base are.

use crate::core::StackState;
use crate::shell::source::SourceDisk;
use crate::shell::volume::Volume;
use ashlar_types::{BlockDevice, BlockRequest, Completions, SessionId};
use std::sync::Arc;

#[derive(Clone, Debug)]
pub(in crate::shell) enum Store {
    Layers(Arc<Volume>),
    Source(Arc<SourceDisk>),
}

impl Store {
    pub(in crate::shell) fn submit(&self, request: BlockRequest, completions: &Arc<dyn Completions>) {
        match self {
            Store::Layers(volume) => volume.submit(request, completions),
            Store::Source(source) => source.submit(request, completions),
        }
    }

    pub(super) fn stack(&self) -> StackState {
        match self {
            Store::Layers(volume) => volume.stack(),
            Store::Source(_) => StackState { revision: ashlar_types::StackRevision::FIRST, has_base: false },
        }
    }

    pub(in crate::shell) fn is_fenced(&self) -> bool {
        match self {
            Store::Layers(volume) => volume.is_fenced(),
            Store::Source(source) => source.is_gone(),
        }
    }

    pub(in crate::shell) fn session(&self) -> Option<SessionId> {
        if let Store::Layers(volume) = self { Some(volume.session()) } else { None }
    }

    pub(in crate::shell) fn source(&self) -> Option<&SourceDisk> {
        if let Store::Source(source) = self { Some(source) } else { None }
    }
}
