//! Which connections there are, and who must go.

use super::crowd::{Among, Crowd, Party};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::task::AbortHandle;

/// Handshakes beyond the limit, while an established connection may give way: only who is let into an export takes another's place.
const WAITING_MAX: usize = 64;

#[derive(Debug)]
pub(super) struct Registry {
    connections_max: usize,
    state: Mutex<State>,
    /// Told whenever a connection has ended.
    ended: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// Counts connections and what became of them: larger is later.
    next: u64,
    connections: BTreeMap<u64, Connection>,
    /// Stage, time and id of those that may be pushed out, the first one first.
    dispensable: BTreeSet<(Stage, u64, u64)>,
    /// Those whose handshake is over.
    crowd: Crowd,
    closed: bool,
}

#[derive(Debug)]
struct Connection {
    task: AbortHandle,
    stage: Stage,
    /// When it came to this stage, or was last heard of in it.
    since: u64,
    /// Once its handshake is over.
    party: Option<Party>,
}

/// How much is lost with a connection; one that is less goes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    /// Says no more, or isn't heard because its device does not go on. It may be there to hear the rest, or not.
    Leaving,
    /// In the handshake, and hasn't said a word.
    Silent,
    /// In the handshake, where we wait for it.
    Talking,
    /// It waits for us, or the handshake is over: it stays, unless its host has many (crowd.rs).
    Kept,
}

/// A connection's place; given back when dropped, which also happens when its task is aborted.
pub(super) struct Place {
    registry: Arc<Registry>,
    id: u64,
}

impl Registry {
    pub fn new(connections_max: usize) -> Registry {
        Registry { connections_max, state: Mutex::default(), ended: Notify::new() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("nobody panics with it")
    }

    /// Starts a connection's task with its place, unless there are too many. May push out another one for it.
    pub fn admit(self: &Arc<Self>, spawn: impl FnOnce(Place) -> AbortHandle) -> bool {
        self.admit_at(None, spawn)
    }

    /// The same for one whose handshake is over.
    pub fn admit_established(self: &Arc<Self>, party: Party, spawn: impl FnOnce(Place) -> AbortHandle) -> bool {
        self.admit_at(Some(party), spawn)
    }

    fn admit_at(self: &Arc<Self>, party: Option<Party>, spawn: impl FnOnce(Place) -> AbortHandle) -> bool {
        let mut state = self.state();
        let waiting_max = if party.is_none() && state.crowd.has_spare() { WAITING_MAX } else { 0 };
        let is_full = state.connections.len() >= self.connections_max.saturating_add(waiting_max);
        if state.closed || (is_full && !state.push_one_out()) {
            return false;
        }
        let id = state.tick();
        // Under the lock, so that the task can't give its place back before it has it.
        let task = spawn(Place { registry: self.clone(), id });
        let stage = if party.is_some() { Stage::Kept } else { Stage::Silent };
        state.insert(id, Connection { task, stage, since: id, party: None });
        if let Some(party) = party {
            state.establish(id, party);
            // It may have been, for all that is known.
            state.on_used(id);
        }
        true
    }

    pub fn connections(&self) -> usize {
        self.state().connections.len()
    }

    pub fn abort_handshakes(&self) {
        let waits_for_client = |c: &&Connection| matches!(c.stage, Stage::Silent | Stage::Talking);
        self.state().connections.values().filter(waits_for_client).for_each(|c| c.task.abort());
    }

    pub fn abort_all(&self) {
        self.state().connections.values().for_each(|connection| connection.task.abort());
    }

    /// Gives how many they were.
    pub fn abort_those_of(&self, exports: &BTreeSet<String>) -> usize {
        let state = self.state();
        let ids: Vec<u64> = state.crowd.of_exports(exports).collect();
        ids.iter().for_each(|id| state.connections[id].task.abort());
        ids.len()
    }

    /// Admits nobody from now on.
    pub async fn wait_until_empty(&self) {
        self.state().closed = true;
        self.wait_until(|state| state.connections.is_empty()).await;
    }

    pub async fn wait_until_none_of(&self, exports: &BTreeSet<String>) {
        self.wait_until(|state| state.crowd.of_exports(exports).next().is_none()).await;
    }

    async fn wait_until(&self, holds: impl Fn(&State) -> bool) {
        loop {
            let ended = self.ended.notified();
            if holds(&self.state()) {
                return;
            }
            ended.await;
        }
    }
}

impl State {
    fn tick(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    fn insert(&mut self, id: u64, connection: Connection) {
        if connection.stage < Stage::Kept {
            self.dispensable.insert((connection.stage, connection.since, id));
        }
        self.connections.insert(id, connection);
    }

    fn remove(&mut self, id: u64) -> Option<Connection> {
        let connection = self.connections.remove(&id)?;
        self.dispensable.remove(&(connection.stage, connection.since, id));
        Some(connection)
    }

    fn establish(&mut self, id: u64, party: Party) {
        // Gone if it was pushed out just now.
        if let Some(connection) = self.connections.get_mut(&id) {
            self.crowd.insert(&party, id);
            connection.party = Some(party);
        }
    }

    fn on_used(&mut self, id: u64) {
        if let Some(party) = self.connections.get(&id).and_then(|connection| connection.party.as_ref()) {
            self.crowd.on_used(party, id);
        }
    }

    /// For good.
    fn end(&mut self, id: u64) -> Option<Connection> {
        let connection = self.remove(id)?;
        if let Some(party) = &connection.party {
            self.crowd.remove(party, id);
        }
        Some(connection)
    }

    /// Makes room.
    fn push_one_out(&mut self) -> bool {
        self.push_out(self.dispensable.first().map(|(_, _, id)| *id))
    }

    fn push_out(&mut self, id: Option<u64>) -> bool {
        id.and_then(|id| self.end(id)).map(|connection| connection.task.abort()).is_some()
    }

    fn give_way(&mut self, newcomer: &Party, among: Among) -> bool {
        let id = self.crowd.gives_way_to(newcomer, among);
        if let Some(party) = id.and_then(|id| self.connections.get(&id)?.party.as_ref()) {
            tracing::debug!(?party, ?newcomer, "evicting an NBD connection to admit a new one");
        }
        self.push_out(id)
    }
}

impl Place {
    fn enter(&self, stage: Stage) {
        let mut state = self.registry.state();
        let since = state.tick();
        // Gone if it was pushed out just now.
        if let Some(connection) = state.remove(self.id) {
            state.insert(self.id, Connection { stage, since, ..connection });
        }
    }

    /// Whether there is a place for one more established connection, if need be another's.
    pub fn make_room(&self, party: &Party) -> bool {
        let mut state = self.registry.state();
        if state.crowd.connections() < self.registry.connections_max {
            return true;
        }
        let is_established = |id: &u64| state.connections.get(id).is_some_and(|other| other.party.is_some());
        let leaving = state.dispensable.iter().map(|(_, _, id)| *id).find(is_established);
        state.push_out(leaving) || state.give_way(party, Among::All)
    }

    /// Ends a connection to the party's export, if one gives way to it.
    pub fn make_room_at_export(&self, party: &Party) -> bool {
        self.registry.state().give_way(party, Among::Export)
    }

    /// The handshake is over.
    pub fn establish(&self, party: Party) {
        self.registry.state().establish(self.id, party);
    }

    /// It has made its first request.
    pub fn on_used(&self) {
        self.registry.state().on_used(self.id);
    }

    /// Newer connections push this one out no longer: the handshake is over, or waits for us.
    pub fn keep(&self) {
        self.enter(Stage::Kept);
    }

    /// The handshake goes on: it waits for the client, which has been heard of just now.
    pub fn expose(&self) {
        self.enter(Stage::Talking);
    }

    /// Its client has ended the connection, or we have, or we can't tell. Any newer one may push it out, however long its last
    /// replies take.
    pub fn leave(&self) {
        self.enter(Stage::Leaving);
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.registry.state().end(self.id);
        self.registry.ended.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Tasks that wait for ever, and the places they would hold.
    struct Rig {
        runtime: tokio::runtime::Runtime,
        registry: Arc<Registry>,
        places: Vec<Place>,
    }

    impl Rig {
        fn new(connections_max: usize) -> Rig {
            let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
            let registry = Arc::new(Registry::new(connections_max));
            Rig { runtime, registry, places: Vec::new() }
        }

        fn admit(&mut self) -> bool {
            let Rig { runtime, registry, places } = self;
            registry.admit(|place| {
                places.push(place);
                runtime.spawn(std::future::pending::<()>()).abort_handle()
            })
        }

        fn pushed_out(&self) -> Vec<usize> {
            let state = self.registry.state();
            (0..self.places.len()).filter(|n| !state.connections.contains_key(&self.places[*n].id)).collect()
        }
    }

    #[test]
    fn nobody_is_pushed_out_while_there_is_a_place() {
        let mut rig = Rig::new(2000);
        (0..2000).for_each(|_| assert!(rig.admit()));
        assert_eq!(rig.pushed_out(), []);
        assert!(rig.admit());
        assert_eq!(rig.pushed_out(), [0]);
        assert_eq!(rig.registry.connections(), 2000);
    }

    #[test]
    fn who_is_leaving_keeps_nobody_out() {
        let mut rig = Rig::new(3);
        (0..3).for_each(|_| assert!(rig.admit()));
        rig.places[0].keep();
        rig.places[1].keep();
        rig.places[1].leave();
        assert!(rig.admit());
        assert_eq!(rig.pushed_out(), [1]);
    }

    #[test]
    fn who_has_said_nothing_goes_first_then_who_was_heard_of_longest_ago_and_nobody_else() {
        let mut rig = Rig::new(4);
        (0..4).for_each(|_| assert!(rig.admit()));
        rig.places[0].keep();
        rig.places[1].expose();
        rig.places[2].expose();
        rig.places[1].keep();
        rig.places[1].expose(); // its export was looked at, and it goes on
        assert!(rig.admit());
        assert_eq!(rig.pushed_out(), [3], "the silent one");
        rig.places[4].expose();
        assert!(rig.admit());
        assert_eq!(rig.pushed_out(), [2, 3]);
        rig.places[5].keep();
        assert!(rig.admit());
        assert_eq!(rig.pushed_out(), [1, 2, 3]);
        rig.places[4].keep();
        rig.places[6].keep();
        assert!(!rig.admit(), "all are kept");
        rig.places[3].keep();
        assert_eq!(rig.registry.connections(), 4, "who was pushed out does not come back");
    }
}
