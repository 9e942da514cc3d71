//! Runs futures in simulated time. A process crashes when its futures are dropped, which can happen at any `await`.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

/// Tasks that stop and pause together, with those of the scopes below it.
#[derive(Clone, Default)]
pub struct Scope(Rc<ScopeState>);

#[derive(Default)]
struct ScopeState {
    parent: Option<Scope>,
    is_killed: Cell<bool>,
    paused_until: Cell<u64>,
}

impl Scope {
    pub fn child(&self) -> Scope {
        Scope(Rc::new(ScopeState { parent: Some(self.clone()), ..ScopeState::default() }))
    }

    pub fn kill(&self) {
        self.0.is_killed.set(true);
    }

    pub fn pause_until(&self, time: u64) {
        self.0.paused_until.set(time);
    }

    pub fn is_alive(&self) -> bool {
        !self.0.is_killed.get() && self.0.parent.as_ref().is_none_or(Scope::is_alive)
    }

    fn resumes_at(&self) -> u64 {
        self.0.paused_until.get().max(self.0.parent.as_ref().map_or(0, Scope::resumes_at))
    }
}

type Task = (Scope, Pin<Box<dyn Future<Output = ()>>>);

/// Times are milliseconds since the start of the run.
#[derive(Default)]
pub struct Tasks {
    now: Cell<u64>,
    wake_at: Cell<u64>,
    queued: Cell<u64>,
    queue: RefCell<BTreeMap<(u64, u64), Task>>,
}

impl Tasks {
    pub fn now(&self) -> u64 {
        self.now.get()
    }

    pub fn spawn(&self, scope: &Scope, task: impl Future<Output = ()> + 'static) {
        self.enqueue(self.now(), (scope.clone(), Box::pin(task)));
    }

    fn enqueue(&self, at: u64, task: Task) {
        self.queued.set(self.queued.get() + 1);
        self.queue.borrow_mut().insert((at, self.queued.get()), task);
    }

    /// The only way for a task to wait.
    pub async fn sleep(&self, ms: u64) {
        self.wake_at.set(self.now() + ms);
        let mut answer = Poll::Pending;
        std::future::poll_fn(|_| std::mem::replace(&mut answer, Poll::Ready(()))).await
    }

    pub fn run_next(&self) {
        let ((at, _), (scope, mut task)) = self.queue.borrow_mut().pop_first().expect("the main task is waiting");
        self.now.set(at);
        if !scope.is_alive() {
            return;
        }
        if scope.resumes_at() > at {
            self.enqueue(scope.resumes_at(), (scope, task));
        } else if task.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending() {
            self.enqueue(self.wake_at.get(), (scope, task));
        }
    }

    /// Tasks refer to the world that owns them, so they would never be freed otherwise.
    pub fn clear(&self) {
        self.queue.take();
    }
}
