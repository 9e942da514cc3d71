//! What commands have at a device beside one request of their own disk: several at a time, and copies what they need of other disks.
//! E1: another disk is asked in the name of a session that the same initiator has with it at this gateway. Whoever waits for what that session has at the device
//! waits for this too.
//! E2: after the other disk has come from another gateway, it is asked only when the initiator may still use it, and has answered a ping of the session that
//! copies: see M1 and M3 in `tenure`.

use super::mailbox::{Guard, Letter, Mailbox};
use super::service::Service;
use super::shelf::{Disk, OpenTarget};
use crate::protocol::{Refusal, TaskId};
use crate::scsi::{Naa, NexusId, Unreached};
use ashlar_types::{BlockDevice, BlockError, BlockOp, BlockReply, BlockRequest, Completions};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use tokio::sync::mpsc;

type Answer = Result<BlockReply, BlockError>;

/// Gathers the answers to several requests.
struct Gathering(Mutex<Gathered>);

struct Gathered {
    answers: Vec<Option<Answer>>,
    then: Option<Box<dyn FnOnce(Vec<Answer>) + Send>>,
}

impl Completions for Gathering {
    fn complete(&self, tag: u64, result: Answer) {
        let (answers, then) = {
            let mut gathered = self.0.lock().expect("nobody panics with it");
            gathered.answers[tag as usize] = Some(result);
            if gathered.answers.iter().any(Option::is_none) {
                return;
            }
            (std::mem::take(&mut gathered.answers), gathered.then.take())
        };
        if let Some(then) = then {
            then(answers.into_iter().flatten().collect());
        }
    }
}

fn submit(device: &Arc<dyn BlockDevice>, ops: Vec<BlockOp>, then: impl FnOnce(Vec<Answer>) + Send + 'static) {
    let gathered = Gathered { answers: ops.iter().map(|_| None).collect(), then: Some(Box::new(then)) };
    let completions: Arc<dyn Completions> = Arc::new(Gathering(Mutex::new(gathered)));
    for (tag, op) in (0..).zip(ops) {
        device.submit(BlockRequest { tag, op }, &completions);
    }
}

/// The open targets of a gateway by the names of their disks.
#[derive(Default)]
pub(super) struct Neighbours(Mutex<BTreeMap<Naa, Weak<OpenTarget>>>);

impl Neighbours {
    fn targets(&self) -> MutexGuard<'_, BTreeMap<Naa, Weak<OpenTarget>>> {
        self.0.lock().expect("nobody panics with it")
    }

    pub fn add(&self, naa: Naa, target: &Arc<OpenTarget>) {
        let mut targets = self.targets();
        targets.retain(|_, target| target.strong_count() > 0);
        targets.insert(naa, Arc::downgrade(target));
    }

    fn find(&self, naa: Naa) -> Option<Arc<OpenTarget>> {
        self.targets().get(&naa)?.upgrade()
    }
}

/// What copies from elsewhere have at a disk's device: in whose name, and who waits for it.
#[derive(Default)]
pub(super) struct Visits(Mutex<BTreeMap<u64, (NexusId, Vec<Guard>)>>);

impl Visits {
    fn under_way(&self) -> MutexGuard<'_, BTreeMap<u64, (NexusId, Vec<Guard>)>> {
        self.0.lock().expect("nobody panics with it")
    }

    /// Has `guard` held until what was asked in such names has been answered.
    pub fn guard(&self, is_meant: impl Fn(NexusId) -> bool, guard: &Guard) {
        for (host, guards) in self.under_way().values_mut() {
            if is_meant(*host) {
                guards.push(guard.clone());
            }
        }
    }

    /// Waits until all that there is now has been answered.
    pub async fn end(&self) {
        let (guard, mut done) = mpsc::unbounded_channel();
        self.guard(|_| true, &guard);
        drop(guard);
        while done.recv().await.is_some() {}
    }
}

impl OpenTarget {
    /// E1. `answer` gets what becomes of it.
    fn receive(
        self: &Arc<Self>,
        initiator: &str,
        block_bytes: u32,
        disk: &Disk,
        ops: Vec<BlockOp>,
        answer: impl FnOnce(Result<Vec<Answer>, Unreached>) + Send + 'static,
    ) {
        let entered = {
            // Whoever keeps the session out from now on finds this when he looks for what it has here.
            let mut under_way = self.visits.under_way();
            let host = self.unit.receive(initiator, block_bytes, &ops, &|| disk.device.info());
            host.map(|host| {
                let number = under_way.last_key_value().map_or(0, |(last, _)| last + 1);
                under_way.insert(number, (host, Vec::new()));
                number
            })
        };
        let number = match entered {
            Ok(number) => number,
            Err(error) => return answer(Err(error)),
        };
        let target = self.clone();
        submit(&disk.device, ops, move |answers| {
            target.visits.under_way().remove(&number);
            let is_gone = answers.iter().any(|answer| matches!(answer, Err(BlockError::Fenced)));
            answer(if is_gone { Err(Unreached::NotHere) } else { Ok(answers) });
        });
    }
}

/// What a session's copies have to do with other disks.
#[derive(Default)]
pub(super) struct Errands {
    /// E2: the tenures in which the initiator has answered.
    proved: BTreeMap<Naa, u64>,
    waiting: Vec<Errand>,
}

/// What is to be asked of another disk once its initiator has proved himself.
pub(super) struct Errand {
    /// By the answer to this; 0 while it isn't known whether he may.
    ping: u32,
    tenure: u64,
    task: TaskId,
    naa: Naa,
    ops: Vec<BlockOp>,
}

fn answer_to(mailbox: &Arc<Mailbox>, task: TaskId) -> impl FnOnce(Result<Vec<Answer>, Unreached>) + Send + 'static {
    let mailbox = mailbox.clone();
    move |answers| mailbox.post(Letter::Answers(task, answers))
}

impl Service {
    /// For a command that is not aborted.
    pub(super) fn ask_together(&mut self, task: TaskId, naa: Option<Naa>, ops: Vec<BlockOp>) {
        let Some(seat) = &self.seat else { unreachable!("there are no commands in a discovery session") };
        let answer = answer_to(&self.mailbox, task);
        let Some(naa) = naa else {
            submit(&seat.disk.device, ops, |answers| answer(Ok(answers)));
            self.work(task).is_at_device = true;
            return;
        };
        let other = seat.target.neighbours.find(naa);
        let (Some(target), Some(initiator)) = (other, seat.target.unit.initiator(seat.nexus)) else {
            return answer(Err(Unreached::NotHere));
        };
        let disk = target.disk().clone();
        // A copy has no disk taken from another gateway: those who use it there would take it back.
        if !disk.is_here() {
            return answer(Err(Unreached::NotHere));
        }
        let tenure = disk.number();
        if disk.tenure.is_some() && self.errands.proved.get(&naa) != Some(&tenure) {
            let errand = Box::new(Errand { ping: 0, tenure, task, naa, ops });
            let mailbox = self.mailbox.clone();
            tokio::spawn(async move {
                let entry = target.lets_in_initiator(&initiator).await;
                mailbox.post(Letter::LetIn(errand, entry));
            });
            return;
        }
        target.receive(&initiator, seat.target.unit.block_bytes(), &disk, ops, answer);
        self.work(task).is_at_device = true;
    }

    pub(super) fn on_let_in(&mut self, errand: Errand, entry: Result<(), Refusal>) {
        if self.work(errand.task).is_aborted || entry.is_err() {
            return answer_to(&self.mailbox, errand.task)(Err(Unreached::NotHere));
        }
        let ping = self.session.ping(&mut self.out);
        self.errands.waiting.push(Errand { ping, ..errand });
    }

    /// The initiator has answered a ping.
    pub(super) fn go_on_errands(&mut self, ping: u32) {
        let errands = self.errands.waiting.extract_if(.., |errand| errand.ping == ping).collect::<Vec<_>>();
        for Errand { tenure, task, naa, ops, .. } in errands {
            self.errands.proved.insert(naa, tenure);
            match self.work(task).is_aborted {
                true => answer_to(&self.mailbox, task)(Err(Unreached::NotHere)),
                false => self.ask_together(task, Some(naa), ops),
            }
        }
    }

    /// The session ends, so nobody answers any more.
    pub(super) fn end_errands(&mut self) {
        for errand in std::mem::take(&mut self.errands.waiting) {
            answer_to(&self.mailbox, errand.task)(Err(Unreached::NotHere));
        }
    }
}
