//! Who is connected: in the lobby until the login is over, then as a session.
//! R1: a new connection always finds a place in the lobby; the one that is there longest makes room.
//! R2: an initiator port has one session with a portal group of a target; a new one ends the old one (6.3.5).

use super::mailbox::{Letter, Mailbox, Order};
use crate::protocol::{Access, Names, Refusal};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::SystemTime;
use tokio::sync::Notify;
use tokio::task::AbortHandle;

/// A session, as it is told of and found.
#[derive(Debug)]
pub(super) struct Record {
    pub names: Names,
    /// The authentication that its login passed.
    pub proved: Access,
    pub pass: Option<Box<dyn super::Pass>>,
    pub isid: [u8; 6],
    pub cid: u16,
    pub portal_group: u16,
    pub address: SocketAddr,
    pub since: SystemTime,
    pub header_digest: bool,
    pub data_digest: bool,
    pub commands: AtomicU64,
    pub mailbox: Arc<Mailbox>,
}

#[derive(Debug)]
pub(super) struct Registry {
    sessions_max: usize,
    logins_max: usize,
    state: Mutex<State>,
    /// Told when the last connection has ended.
    emptied: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// Counts connections: larger is later.
    next: u64,
    /// `None` for the moment in which it is started.
    tasks: BTreeMap<u64, Option<AbortHandle>>,
    lobby: BTreeSet<u64>,
    /// By handle (TSIH).
    sessions: BTreeMap<u16, (u64, Arc<Record>)>,
    last_handle: u16,
    is_closed: bool,
}

/// A connection's place; given back when dropped, which also happens when its task is aborted.
#[derive(Debug)]
pub(super) struct Place {
    registry: Arc<Registry>,
    id: u64,
}

impl Registry {
    pub fn new(sessions_max: usize, logins_max: usize) -> Registry {
        let sessions_max = sessions_max.min(usize::from(u16::MAX) - 1);
        Registry { sessions_max, logins_max: logins_max.max(1), state: Mutex::default(), emptied: Notify::new() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("nobody panics with it")
    }

    /// Starts a connection's task with its place (R1).
    pub fn admit(self: &Arc<Self>, spawn: impl FnOnce(Place) -> AbortHandle) {
        let id = {
            let mut state = self.state();
            if state.is_closed {
                return;
            }
            if state.lobby.len() >= self.logins_max {
                state.make_room();
            }
            state.next += 1;
            let id = state.next;
            state.tasks.insert(id, None);
            state.lobby.insert(id);
            id
        };
        let task = spawn(Place { registry: self.clone(), id });
        if let Some(entry) = self.state().tasks.get_mut(&id) {
            *entry = Some(task); // else it has ended already
        }
    }

    /// There are no file descriptors left, say.
    pub fn make_room(&self) {
        self.state().make_room();
    }

    pub fn connections(&self) -> usize {
        self.state().tasks.len()
    }

    pub fn sessions(&self) -> Vec<(u16, Arc<Record>)> {
        self.state().sessions.iter().map(|(handle, (_, record))| (*handle, record.clone())).collect()
    }

    pub fn session(&self, handle: u16) -> Option<Arc<Record>> {
        self.state().sessions.get(&handle).map(|(_, record)| record.clone())
    }

    pub fn order(&self, order: impl Fn() -> Order) {
        self.state().sessions.values().for_each(|(_, record)| record.mailbox.post(Letter::Order(order())));
    }

    pub fn abort_logins(&self) {
        let state = self.state();
        state.lobby.iter().filter_map(|id| state.tasks.get(id)?.as_ref()).for_each(AbortHandle::abort);
    }

    pub fn abort_all(&self) {
        self.state().tasks.values().flatten().for_each(AbortHandle::abort);
    }

    /// Admits nobody from now on.
    pub async fn wait_until_empty(&self) {
        loop {
            let emptied = self.emptied.notified();
            {
                let mut state = self.state();
                state.is_closed = true;
                if state.tasks.is_empty() {
                    return;
                }
            }
            emptied.await;
        }
    }
}

impl State {
    fn make_room(&mut self) {
        if let Some(id) = self.lobby.pop_first()
            && let Some(Some(task)) = self.tasks.get(&id)
        {
            task.abort();
        }
    }

    fn free_handle(&mut self) -> u16 {
        loop {
            self.last_handle = self.last_handle.checked_add(1).unwrap_or(1);
            if !self.sessions.contains_key(&self.last_handle) {
                return self.last_handle;
            }
        }
    }
}

impl Place {
    /// The login is over, and nobody pushes this connection out any more. Gives the session's handle, and the session that it replaces, which has to end first
    /// (R2). `handle`: of a session that goes on with this connection; 0 if it is new.
    pub fn enter(&self, record: Arc<Record>, handle: u16) -> Result<(u16, Option<Arc<Record>>), Refusal> {
        let mut state = self.registry.state();
        let is_same = |old: &Record| {
            record.names.target.is_some()
                && (&old.names, old.isid, old.portal_group) == (&record.names, record.isid, record.portal_group)
        };
        let old = state.sessions.iter().find(|(_, (_, old))| is_same(old)).map(|(handle, _)| *handle);
        // Of those that have ended some may have a device that does not answer.
        let (sessions_max, with_ended) = (self.registry.sessions_max, state.tasks.len() - state.lobby.len());
        if state.sessions.len() - usize::from(old.is_some()) >= sessions_max || with_ended >= 2 * sessions_max {
            return Err(Refusal::OutOfResources);
        }
        let old = old.and_then(|handle| state.sessions.remove(&handle));
        state.lobby.remove(&self.id);
        let handle = if handle == 0 { state.free_handle() } else { handle };
        state.sessions.insert(handle, (self.id, record));
        Ok((handle, old.map(|(_, record)| record)))
    }

    /// The session has ended, though its device may still be at work for it.
    pub fn leave(&self) {
        self.registry.state().sessions.retain(|_, (id, _)| *id != self.id);
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let is_empty = {
            let mut state = self.registry.state();
            state.lobby.remove(&self.id);
            state.sessions.retain(|_, (id, _)| *id != self.id);
            state.tasks.remove(&self.id);
            state.tasks.is_empty()
        };
        if is_empty {
            self.registry.emptied.notify_waiters();
        }
    }
}
