//! A gateway's I/O threads. Each has its own runtime, and each volume stays on one of them together with its clients'
//! queues, so that a request never waits for another thread to wake up. Optionally, further queues and the links to OSDs use other threads.

use super::polling;
use ashlar_spare_cores::SpareCores;
use ashlar_types::DiskName;
use std::collections::BTreeMap;
use std::io;
use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex, PoisonError, Weak, mpsc};
use std::time::Duration;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::oneshot;

/// Threads start when a volume needs them, and end when the pool and their volumes are gone.
#[derive(Debug)]
pub struct IoThreads {
    count: NonZeroUsize,
    per_volume: NonZeroUsize,
    /// `None` for adaptive polling.
    poll_timeout: Option<Duration>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Each placement holds one more reference, so the count is the thread's number of volumes.
    threads: Vec<Arc<Thread>>,
    placements: BTreeMap<DiskName, Weak<Placement>>,
}

#[derive(Clone, Debug)]
struct Thread {
    runtime: Handle,
    /// Dropping the last clone ends the thread. `None` for a runtime that belongs to the caller.
    _stop: Option<Arc<oneshot::Sender<()>>>,
}

/// While it exists, its volume gets the same threads each time it is opened.
#[derive(Debug)]
pub struct Placement {
    thread: Arc<Thread>,
    /// The threads for the volume's queues, starting with its own. References count the connections on each.
    queue_threads: Vec<Arc<Thread>>,
    poll_timeout: Duration,
}

/// The thread of one connection, which counts as its user until this is dropped.
#[derive(Debug)]
pub struct ConnectionThread(Arc<Thread>);

impl ConnectionThread {
    pub fn runtime(&self) -> &Handle {
        &self.0.runtime
    }
}

impl Placement {
    pub(super) fn on_current_runtime() -> Arc<Placement> {
        let thread = Thread { runtime: Handle::current(), _stop: None };
        let queue_threads = vec![Arc::new(thread.clone())];
        Arc::new(Placement { thread: Arc::new(thread), queue_threads, poll_timeout: Duration::ZERO })
    }

    /// The runtime of the volume's session.
    pub fn runtime(&self) -> &Handle {
        &self.thread.runtime
    }

    /// The runtimes for the volume's queues, starting with that of its session.
    pub fn queue_runtimes(&self) -> Vec<Handle> {
        self.queue_threads.iter().map(|thread| thread.runtime.clone()).collect()
    }

    /// Chooses the thread with the fewest of the volume's connections. The first connection runs beside the session.
    pub fn add_connection(&self) -> ConnectionThread {
        let thread = self.queue_threads.iter().min_by_key(|thread| Arc::strong_count(thread));
        ConnectionThread(thread.expect("a volume has a thread").clone())
    }

    /// See [`IoThreads::with_polling`].
    pub fn poll_timeout(&self) -> Duration {
        self.poll_timeout
    }
}

impl IoThreads {
    pub fn new(count: NonZeroUsize) -> IoThreads {
        IoThreads { count, per_volume: NonZeroUsize::MIN, poll_timeout: None, state: Mutex::default() }
    }

    /// Lets the queues and links of each volume use up to this many threads.
    pub fn with_threads_per_volume(self, count: NonZeroUsize) -> IoThreads {
        IoThreads { per_volume: count.min(self.count), ..self }
    }

    /// Makes a thread poll instead of sleeping, until it has had no request or reply for `timeout`. Zero turns
    /// polling off. Without this call, a thread polls briefly under load, if the host has spare cores.
    pub fn with_polling(self, timeout: Duration) -> IoThreads {
        IoThreads { poll_timeout: Some(timeout), ..self }
    }

    /// Returns the volume's placement. A new volume gets the thread with the fewest volumes, and the following threads
    /// for further queues.
    pub(super) fn place(&self, name: &DiskName) -> Arc<Placement> {
        let State { threads, placements } = &mut *self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(placement) = placements.get(name).and_then(Weak::upgrade) {
            return placement;
        }
        let used = threads.iter().take_while(|thread| Arc::strong_count(thread) > 1).count();
        while threads.len() < self.count.min(self.per_volume.saturating_add(used)).get() {
            match Thread::start(threads.len(), self.poll_timeout) {
                Ok(thread) => threads.push(Arc::new(thread)),
                Err(error) => {
                    tracing::warn!(volume = %name, %error, "cannot start an I/O thread; sharing another one");
                    break;
                }
            }
        }
        let Some(own) = (0..threads.len()).min_by_key(|index| Arc::strong_count(&threads[*index])) else {
            return Placement::on_current_runtime();
        };
        let chosen = threads[own..].iter().chain(&threads[..own]).take(self.per_volume.get());
        let placement = Arc::new(Placement {
            thread: threads[own].clone(),
            queue_threads: chosen.map(|thread| Arc::new(Thread::clone(thread))).collect(),
            poll_timeout: self.poll_timeout.unwrap_or_default(),
        });
        placements.retain(|_, placement| placement.strong_count() > 0);
        placements.insert(name.clone(), Arc::downgrade(&placement));
        placement
    }
}

impl Thread {
    fn start(number: usize, poll_timeout: Option<Duration>) -> io::Result<Thread> {
        let (stop, stopped) = oneshot::channel();
        // The thread comes first: if it failed to start, dropping its runtime inside the caller's would panic.
        let (send, receive) = mpsc::channel::<Runtime>();
        std::thread::Builder::new().name(format!("ashlar-io-{number}")).spawn(move || {
            if let Ok(runtime) = receive.recv() {
                // It returns when the sender is dropped.
                let _ = runtime.block_on(stopped);
            }
        })?;
        let runtime = Builder::new_current_thread().enable_all().build()?;
        match (poll_timeout, SpareCores::of_host()) {
            (None, Some(spare)) => drop(runtime.spawn(polling::run_adaptively(spare))),
            (Some(timeout), _) if !timeout.is_zero() => drop(runtime.spawn(polling::run(timeout))),
            _ => {}
        }
        let thread = Thread { runtime: runtime.handle().clone(), _stop: Some(Arc::new(stop)) };
        send.send(runtime).expect("the thread waits for its runtime");
        Ok(thread)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::{HashMap, HashSet};
    use std::thread::ThreadId;

    fn pool(count: usize) -> IoThreads {
        IoThreads::new(count.try_into().expect("not zero"))
    }

    fn place(pool: &IoThreads, number: usize) -> Arc<Placement> {
        pool.place(&format!("v{number}").parse().expect("a name"))
    }

    async fn thread_of(placement: &Placement) -> ThreadId {
        placement.runtime().spawn(async { std::thread::current().id() }).await.expect("it runs")
    }

    #[tokio::test]
    async fn volumes_spread_evenly_over_all_threads() {
        let (pool, mut volumes) = (pool(4), HashMap::<ThreadId, Vec<_>>::new());
        for number in 0..12 {
            let placement = place(&pool, number);
            volumes.entry(thread_of(&placement).await).or_default().push(placement);
        }
        assert_eq!(volumes.values().map(Vec::len).collect::<Vec<_>>(), [3; 4]);
    }

    #[tokio::test]
    async fn a_volume_keeps_its_thread_and_a_closed_one_makes_room() {
        let pool = pool(3);
        let [first, second] = [0, 1].map(|number| place(&pool, number));
        assert_eq!(thread_of(&place(&pool, 0)).await, thread_of(&first).await);
        let freed = thread_of(&second).await;
        drop(second);
        assert_eq!(thread_of(&place(&pool, 2)).await, freed);
    }

    #[test]
    fn queues_use_different_threads_and_sessions_still_spread_evenly() {
        for (per_volume, expected) in [(1, 1), (2, 2), (3, 3), (9, 3)] {
            let pool = pool(3).with_threads_per_volume(per_volume.try_into().expect("not zero"));
            let placements = [0, 1, 2].map(|number| place(&pool, number));
            assert_eq!(placements.iter().map(|placement| placement.runtime().id()).collect::<HashSet<_>>().len(), 3);
            for placement in placements {
                let queues: Vec<_> = placement.queue_runtimes().iter().map(Handle::id).collect();
                assert_eq!((queues[0], queues.len()), (placement.runtime().id(), expected));
                assert_eq!(queues.iter().collect::<HashSet<_>>().len(), expected);
            }
        }
    }

    #[test]
    fn a_connection_runs_beside_the_session_unless_another_one_does() {
        let placement = place(&pool(3).with_threads_per_volume(NonZeroUsize::MAX), 0);
        let [first, second] = [(); 2].map(|()| placement.add_connection());
        assert_eq!(first.runtime().id(), placement.runtime().id());
        assert_ne!(second.runtime().id(), placement.runtime().id());
        drop(first);
        assert_eq!(placement.add_connection().runtime().id(), placement.runtime().id());
    }

    #[tokio::test]
    async fn a_thread_ends_after_the_pool_and_its_last_volume() {
        let placement = place(&pool(1), 0);
        let endless = placement.runtime().spawn(std::future::pending::<()>());
        assert_ne!(thread_of(&placement).await, std::thread::current().id());
        drop(placement);
        assert!(endless.await.expect_err("it never completes").is_cancelled());
    }
}
