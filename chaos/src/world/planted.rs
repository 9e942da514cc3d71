//! Planted bugs of the metadata service. Its core has no policy that could be another one: they lie between it and who asks it.

use ashlar_types::control::{AttachMode, ControlError, ControlReply, ControlRequest};
use ashlar_types::view::ClusterView;
use ashlar_types::{AttachmentId, Generation, Name};
use std::collections::{BTreeMap, BTreeSet};

/// `Plant::ScratchKept`: who takes a volume over from another gateway is taken for another process of that one. It is fenced as it should be, but
/// its attachment doesn't end, and what was written to a non-persistent volume stays.
#[derive(Debug, Default)]
pub struct MistakenGateways {
    holders: BTreeMap<Name, String>,
    taken_for: BTreeMap<String, String>,
}

impl MistakenGateways {
    pub fn mistake(&mut self, request: &mut ControlRequest) {
        match request {
            ControlRequest::Attach { name, gateway, mode, .. } if name.snapshot.is_none() => {
                match self.holders.get(&name.volume) {
                    Some(holder) if *mode == AttachMode::Force => {
                        self.taken_for.insert(std::mem::replace(gateway, holder.clone()), holder.clone());
                    }
                    _ => drop(self.holders.insert(name.volume.clone(), gateway.clone())),
                }
            }
            ControlRequest::OpenAttachment { gateway, .. } => {
                if let Some(holder) = self.taken_for.get(gateway) {
                    gateway.clone_from(holder);
                }
            }
            ControlRequest::MoveAttachment { name, to, .. } => {
                self.taken_for.remove(to);
                self.holders.insert(name.volume.clone(), to.clone());
            }
            ControlRequest::Detach { name, .. } if name.snapshot.is_none() => drop(self.holders.remove(&name.volume)),
            _ => {}
        }
    }
}

/// `Plant::UnfencedMove`: the PGs are not told of generations that have risen because an attachment moved, which is as if those had not.
#[derive(Debug, Default)]
pub struct UntoldMoves {
    risen: BTreeSet<(AttachmentId, Generation)>,
}

impl UntoldMoves {
    /// `is_move`: it answers a request to move an attachment.
    pub fn withhold(&mut self, is_move: bool, answer: &mut Result<ControlReply, ControlError>) {
        match answer {
            Ok(ControlReply::Attachment(info)) if is_move => {
                self.risen.insert((info.id, info.generation));
            }
            Ok(ControlReply::View(view)) => {
                let floors = view.barriers.iter_mut().flat_map(|barrier| &mut barrier.floor.generations);
                for (id, generation) in floors {
                    while self.risen.contains(&(*id, *generation)) {
                        generation.0 -= 1;
                    }
                }
            }
            _ => {}
        }
    }
}

/// `Plant::StaleCopyElected`: the pool is created with all its copies as `min_size`, and only the views say one fewer.
/// The metadata service thus takes a member for complete although writes have gone on without it.
pub fn lower_min_size(view: &mut ClusterView) {
    for config in view.pgs.values_mut() {
        config.min_size = (config.min_size - 1).max(1);
    }
}
