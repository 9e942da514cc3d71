//! The controller and the group controller. Each call reads what an interrupted call has left, and continues there.

mod create;
mod expand;
mod group;
mod names;
mod page;
mod placement;
mod publish;
mod snapshot;
mod volume;

use crate::api::{Api, BlockingSession};
use crate::locks::Locks;

#[derive(Debug)]
pub struct Controller {
    api: Api,
    has_topology: bool,
    locks: Locks,
}

impl Controller {
    pub fn new(session: BlockingSession, has_topology: bool) -> Controller {
        Controller { api: Api(session), has_topology, locks: Locks::default() }
    }
}
