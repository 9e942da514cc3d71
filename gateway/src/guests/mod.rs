//! Keeps a fenced guest fenced when it reconnects (docs/internals/gateway.md#fenced-guests). Neither NBD nor vhost-user
//! tells a reconnection from a new guest, so the gateway remembers which of its host's processes had which tenure.
//!
//! F1: a guest is on record before it is served, and until it closes the disk itself or ends.
//! F2: a process that is on record with one tenure gets no other under the same name.
//! F3: a client whose process is unknown gets no other tenure than the one that it names.

mod process;
mod store;
#[cfg(test)]
mod tests;

pub use process::Process;
pub use store::Store;

use ashlar_client::{Gateway, OpenVolume};
use ashlar_driver_nbd::{Holder, Source};
use ashlar_types::DiskName;
use ashlar_types::tenure::Tenure;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use store::Record;
use tokio::runtime::Handle;
use tokio::sync::OnceCell;

/// A handle; clones are the same.
#[derive(Clone)]
pub struct Guests(Arc<Inner>);

struct Inner {
    store: Store,
    runtime: Handle,
    state: Mutex<State>,
    /// The version of the state that is stored. It is locked during a write, so that one write serves all who wait.
    stored: Mutex<u64>,
    /// The process that the last search has found. Searches take turns, so that a flood occupies one thread.
    searching: tokio::sync::Mutex<Option<i32>>,
}

struct State {
    entries: Vec<Entry>,
    version: u64,
}

struct Entry {
    record: Record,
    /// Its connections to this process.
    connections: usize,
}

#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    #[error(
        "the name belongs to a deleted volume or to another cluster; use the one that `ashlar volume attach` prints"
    )]
    OtherVolume,
    #[error("the name belongs to an earlier attachment; use the one that `ashlar volume attach` has printed since")]
    Outdated,
    #[error(
        "process {0} is fenced, because it had the disk before a detach, takeover or revert; stop it, or see `ashlar \
         gateway readmit --help`"
    )]
    Fenced(i32),
    #[error("the client's process cannot be identified: {0}")]
    Unidentified(#[from] io::Error),
}

/// One connection of a client to a disk.
pub struct Visit {
    guests: Guests,
    asked: String,
    disk: DiskName,
    tenure: Tenure,
    source: Source,
    processes: OnceCell<Vec<Process>>,
    stage: Mutex<Stage>,
}

enum Stage {
    New,
    Recorded(Record),
    /// On record, but not counted as a connection.
    Lost(Record),
    Over,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub fn tenure_of(gateway: &Gateway, open: &OpenVolume) -> Tenure {
    Tenure::new(gateway.cluster().id(), open.stable_id(), open.attachment(), open.terms().borrow().tenure)
}

impl Guests {
    pub fn load(store: Store) -> Guests {
        let entries = store.load().into_iter().map(|record| Entry { record, connections: 0 }).collect();
        let state = Mutex::new(State { entries, version: 1 });
        let (stored, searching) = Default::default();
        let guests = Guests(Arc::new(Inner { store, runtime: Handle::current(), state, stored, searching }));
        guests.save_soon();
        guests
    }

    /// `asked` is what the client would ask for again if it lost its connection.
    pub fn visit(&self, asked: &str, disk: &DiskName, tenure: Tenure, source: Source) -> Visit {
        let (guests, asked, disk) = (self.clone(), asked.to_owned(), disk.clone());
        Visit { guests, asked, disk, tenure, source, processes: OnceCell::new(), stage: Mutex::new(Stage::New) }
    }

    /// Forgets the disk's guests that have none of its `present` tenures, and returns how many there were. The others
    /// stay on record for the next time that they are fenced.
    pub fn readmit(&self, disk: &DiskName, present: &[Tenure]) -> usize {
        let is_meant = |entry: &mut Entry| entry.record.disk == *disk && !present.contains(&entry.record.tenure);
        let forgotten: Vec<_> = self.change(|entries| entries.extract_if(.., is_meant).collect());
        self.save_soon();
        forgotten.iter().filter(|entry| !entry.record.processes.iter().all(|process| process.has_ended())).count()
    }

    fn change<T>(&self, change: impl FnOnce(&mut Vec<Entry>) -> T) -> T {
        let mut state = lock(&self.0.state);
        state.version += 1;
        change(&mut state.entries)
    }

    fn save_soon(&self) {
        let guests = self.clone();
        self.0.runtime.spawn_blocking(move || guests.save());
    }

    /// Blocks until the present state is stored.
    fn save(&self) {
        let Inner { state, stored, store, .. } = &*self.0;
        let mut stored = lock(stored);
        if *stored == lock(state).version {
            return;
        }
        self.forget_ended();
        let (version, records) = {
            let state = lock(state);
            (state.version, state.entries.iter().map(|entry| entry.record.clone()).collect())
        };
        match store.save(records) {
            Ok(()) => *stored = version,
            Err(error) => tracing::error!(%error, "cannot store the list of this gateway's guests beside nbd_socket"),
        }
    }

    fn forget_ended(&self) {
        let absent = |entry: &Entry| (entry.connections == 0).then(|| entry.record.clone());
        let mut ended: Vec<Record> = lock(&self.0.state).entries.iter().filter_map(absent).collect();
        ended.retain(|record| record.processes.iter().all(|process| process.has_ended()));
        lock(&self.0.state).entries.retain(|entry| entry.connections > 0 || !ended.contains(&entry.record));
    }

    async fn blocking<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
        self.0.runtime.spawn_blocking(work).await.map_err(io::Error::other)
    }
}

impl Visit {
    /// The processes of which the client is one. There are none if it is remote or hidden.
    pub async fn processes(&self) -> io::Result<&[Process]> {
        let find = async || match self.source {
            Source::Local { holder: Holder::Process(Some(pid)), .. } => Process::of(pid).map(Vec::from_iter),
            Source::Local { user, holder: Holder::Socket { inode, cgroup } } => {
                let mut last = self.guests.0.searching.lock().await;
                let likely = *last;
                let found = self.guests.blocking(move || process::holders(user, inode, cgroup, likely)).await??;
                *last = found.first().map(|process| process.pid);
                Ok(found)
            }
            _ => Ok(Vec::new()),
        };
        self.processes.get_or_try_init(find).await.map(Vec::as_slice)
    }

    /// F2 and F3. `named` is the tenure in the name that the client has asked for.
    pub async fn check(&self, named: Option<Tenure>) -> Result<(), Refusal> {
        match named {
            Some(named) if named == self.tenure => return Ok(()),
            Some(named) if !named.is_of_same_volume(self.tenure) => return Err(Refusal::OtherVolume),
            _ => {}
        }
        // A process that still has its old connection is not reconnecting, but opens the disk anew on purpose.
        let is_fenced = |entry: &&Entry| self.supersedes(&entry.record) && entry.connections == 0;
        let fenced: Vec<Process> = {
            let state = lock(&self.guests.0.state);
            state.entries.iter().filter(is_fenced).flat_map(|entry| entry.record.processes.clone()).collect()
        };
        if fenced.is_empty() && named.is_none() {
            return Ok(());
        }
        let processes = self.processes().await?;
        match processes.iter().find(|process| fenced.contains(process)) {
            Some(process) => Err(Refusal::Fenced(process.pid)),
            None if processes.is_empty() && named.is_some() => Err(Refusal::Outdated),
            None => Ok(()),
        }
    }

    fn supersedes(&self, record: &Record) -> bool {
        record.asked == self.asked && record.tenure != self.tenure
    }

    /// F1.
    pub async fn record(&self) -> Result<(), Refusal> {
        let (mut processes, asked) = (self.processes().await?.to_vec(), self.asked.clone());
        if processes.len() > 1 {
            let names_disk = move |process: &Process| process.arguments().iter().any(|it| it.contains(&asked));
            let mut likely = processes.clone();
            likely = self.guests.blocking(move || likely.into_iter().filter(names_disk).collect()).await?;
            // With several users of a name, the one that has opened it at run time must stay among them.
            if likely.len() == 1 && !self.is_on_record(likely[0]) {
                processes = likely;
            }
        }
        if processes.is_empty() {
            return Ok(());
        }
        self.enter(Record { asked: self.asked.clone(), disk: self.disk.clone(), tenure: self.tenure, processes });
        let guests = self.guests.clone();
        Ok(self.guests.blocking(move || guests.save()).await?)
    }

    /// Whether the process is known to have had an earlier tenure.
    fn is_on_record(&self, process: Process) -> bool {
        let has_it = |entry: &Entry| self.supersedes(&entry.record) && entry.record.processes.contains(&process);
        lock(&self.guests.0.state).entries.iter().any(has_it)
    }

    fn enter(&self, record: Record) {
        let mut stage = lock(&self.stage);
        if !matches!(*stage, Stage::New) {
            return;
        }
        let mut state = lock(&self.guests.0.state);
        match state.entries.iter_mut().find(|entry| entry.record == record) {
            Some(entry) => entry.connections += 1,
            None => {
                state.entries.retain(|it| !self.supersedes(&it.record) || it.record.processes != record.processes);
                state.entries.push(Entry { record: record.clone(), connections: 1 });
                state.version += 1;
            }
        }
        *stage = Stage::Recorded(record);
    }

    /// The client has closed the connection itself, so it will not come back by itself.
    pub fn leave(&self) {
        self.count_as_lost();
        if let Stage::Lost(record) = std::mem::replace(&mut *lock(&self.stage), Stage::Over) {
            self.guests.change(|entries| entries.retain(|entry| entry.connections > 0 || entry.record != record));
            self.guests.save_soon();
        }
    }

    /// Takes the guest's next connection for a reconnection, even if this one is still open.
    pub fn count_as_lost(&self) {
        let mut stage = lock(&self.stage);
        let Stage::Recorded(record) = &*stage else { return };
        if let Some(entry) = lock(&self.guests.0.state).entries.iter_mut().find(|entry| entry.record == *record) {
            entry.connections = entry.connections.saturating_sub(1);
        }
        *stage = Stage::Lost(record.clone());
    }
}

impl Drop for Visit {
    fn drop(&mut self) {
        self.count_as_lost();
    }
}
