//! A gateway's I/O threads. Each has its own runtime, and each volume stays on one of them together with its clients'
//! connections, so that a request never waits for another thread to wake up.

use ashlar_types::DiskName;
use std::collections::BTreeMap;
use std::io;
use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex, PoisonError, Weak, mpsc};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::oneshot;

/// Threads start when a volume needs them, and end when the pool and their volumes are gone.
#[derive(Debug)]
pub struct IoThreads {
    count: NonZeroUsize,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Each placement holds one more reference, so the count is the thread's number of volumes.
    threads: Vec<Arc<Thread>>,
    placements: BTreeMap<DiskName, Weak<Placement>>,
}

#[derive(Debug)]
struct Thread {
    runtime: Handle,
    /// Dropping it ends the thread. `None` for a runtime that belongs to the caller.
    _stop: Option<oneshot::Sender<()>>,
}

/// While it exists, its volume gets the same thread each time it is opened.
#[derive(Debug)]
pub struct Placement(Arc<Thread>);

impl Placement {
    pub(super) fn on_current_runtime() -> Arc<Placement> {
        Arc::new(Placement(Arc::new(Thread { runtime: Handle::current(), _stop: None })))
    }

    pub fn runtime(&self) -> &Handle {
        &self.0.runtime
    }
}

impl IoThreads {
    pub fn new(count: NonZeroUsize) -> IoThreads {
        IoThreads { count, state: Mutex::default() }
    }

    /// The volume's thread, or else the one with the fewest volumes.
    pub(super) fn place(&self, name: &DiskName) -> Arc<Placement> {
        let State { threads, placements } = &mut *self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(placement) = placements.get(name).and_then(Weak::upgrade) {
            return placement;
        }
        if threads.len() < self.count.get() && threads.iter().all(|thread| Arc::strong_count(thread) > 1) {
            match Thread::start(threads.len()) {
                Ok(thread) => threads.push(Arc::new(thread)),
                Err(error) => tracing::warn!(volume = %name, %error, "cannot start an I/O thread; sharing another one"),
            }
        }
        let Some(thread) = threads.iter().min_by_key(|thread| Arc::strong_count(thread)) else {
            return Placement::on_current_runtime();
        };
        let placement = Arc::new(Placement(thread.clone()));
        placements.retain(|_, placement| placement.strong_count() > 0);
        placements.insert(name.clone(), Arc::downgrade(&placement));
        placement
    }
}

impl Thread {
    fn start(number: usize) -> io::Result<Thread> {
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
        let thread = Thread { runtime: runtime.handle().clone(), _stop: Some(stop) };
        send.send(runtime).expect("the thread waits for its runtime");
        Ok(thread)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashMap;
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

    #[tokio::test]
    async fn a_thread_ends_after_the_pool_and_its_last_volume() {
        let placement = place(&pool(1), 0);
        let endless = placement.runtime().spawn(std::future::pending::<()>());
        assert_ne!(thread_of(&placement).await, std::thread::current().id());
        drop(placement);
        assert!(endless.await.expect_err("it never completes").is_cancelled());
    }
}
