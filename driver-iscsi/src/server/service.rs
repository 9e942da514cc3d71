//! A session at work: what its initiator asks for, what others want of it, and how it ends. Its commands are in `work`.

use super::Ended;
use super::elsewhere::Errands;
use super::mailbox::{Guard, Letter, Mailbox, Order};
use super::memory::{Account, Charge, Granting};
use super::registry::Record;
use super::shelf::Seat;
use super::targets::{Portal, Tap, Targets};
use super::tenure::Footing;
use super::work::Work;
use crate::protocol::{Event, Manage, Out, Session, TargetRecord, TaskId, Violation, spec};
use crate::scsi::Abort;
use ashlar_types::Completions;
use bytes::{Buf, BytesMut};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TryRecvError;

/// An initiator needs one or two at a time; each waits for the device.
const MANAGING_MAX: usize = 64;

pub(super) struct Service {
    pub session: Session,
    /// PDUs that nobody has begun to send, and what the data in them were charged with.
    pub out: Out,
    pub spent: Charge,
    pub mailbox: Arc<Mailbox>,
    /// The same, as devices know it.
    pub(super) completions: Arc<dyn Completions>,
    pub(super) tap: Option<Box<dyn Tap>>,
    letters: Vec<Letter>,
    targets: Arc<dyn Targets>,
    pub(super) record: Arc<Record>,
    /// Where the initiator has found us.
    portal: Portal,
    /// `None`: a discovery session.
    pub(super) seat: Option<Seat>,
    pub(super) footing: Footing,
    /// The last command that had come when the cluster was asked whether the disk is here; `None`: it isn't being asked.
    pub(super) asked: Option<u64>,
    /// The same where what other gateways have done is being asked for.
    pub(super) listening: Option<u64>,
    pub(super) errands: Errands,
    pub(super) account: Account,
    /// By [`TaskId`].
    pub(super) works: Vec<Option<Work>>,
    pub(super) commands: u64,
    /// Commands with the attribute ORDERED.
    pub(super) ordered: usize,
    /// Commands that wait for memory, or for those before them; the first may wait for its turn at what is shared.
    pub(super) queue: VecDeque<TaskId>,
    pub(super) granting: Option<Granting>,
    /// Task management functions that are not answered.
    managing: usize,
    /// Targets are being listed. One list at a time.
    is_listing: bool,
    /// What was received meanwhile is to be looked at.
    pub has_resumed: bool,
    logout: Option<u32>,
    ends_when_idle: bool,
    ended: Option<Ended>,
    /// Held until the session has left.
    guards: Vec<Guard>,
}

/// Data-out on their way into the buffer that goes to the device.
#[derive(Debug)]
pub(super) struct Receiving {
    pub task: TaskId,
    pub data: BytesMut,
    /// Where those of this PDU begin.
    pub start: usize,
    pub missing: usize,
}

impl Service {
    pub fn new(
        session: Session,
        out: Out,
        targets: Arc<dyn Targets>,
        record: Arc<Record>,
        portal: Portal,
        seat: Option<Seat>,
        account: Account,
    ) -> Service {
        let mailbox = record.mailbox.clone();
        Service {
            works: std::iter::repeat_with(|| None).take(session.tasks_max() as usize).collect(),
            session,
            out,
            spent: Charge::default(),
            completions: mailbox.clone(),
            mailbox,
            tap: seat.as_ref().and_then(|_| targets.tap(&record.names, record.address)),
            letters: Vec::new(),
            targets,
            record,
            portal,
            footing: if seat.as_ref().is_none_or(|seat| seat.disk.is_here()) { Footing::Firm } else { Footing::Lost },
            asked: None,
            listening: None,
            seat,
            errands: Errands::default(),
            account,
            commands: 0,
            ordered: 0,
            queue: VecDeque::new(),
            granting: None,
            managing: 0,
            is_listing: false,
            has_resumed: false,
            logout: None,
            ends_when_idle: false,
            ended: None,
            guards: Vec::new(),
        }
    }

    /// Carries out all that is wholly here. Gives data that are to be received on their own.
    pub fn on_input(&mut self, input: &mut BytesMut) -> Result<Option<Receiving>, Violation> {
        while self.takes_requests() {
            match self.session.on_bytes(input, &mut self.out)? {
                Event::Incomplete => break,
                Event::Done => {}
                Event::Payload { task, length, room } => {
                    let Some(mut receiving) = self.receive(task, length, room) else {
                        self.session.on_no_room();
                        continue;
                    };
                    // Only what was read ahead is copied.
                    let here = length.min(input.len());
                    receiving.data.extend_from_slice(&input[..here]);
                    input.advance(here);
                    receiving.missing -= here;
                    if receiving.missing > 0 {
                        return Ok(Some(receiving));
                    }
                    self.on_received(receiving);
                }
                Event::Command { task, lun, cdb, sent, is_ordered } => {
                    self.on_command(task, lun, cdb, sent, is_ordered);
                }
                Event::Moved(task) => self.advance(task),
                Event::Manage(manage) => self.manage(manage),
                Event::SendTargets(which) => self.list(which),
                Event::Pong(tag) => self.on_pong(tag),
                Event::Logout { tag } => {
                    self.logout = Some(tag);
                    self.abort_all();
                }
            }
        }
        self.record.commands.store(self.commands, Ordering::Relaxed);
        Ok(None)
    }

    /// Whether the initiator may ask for more.
    pub fn takes_requests(&self) -> bool {
        self.logout.is_none() && self.ended.is_none() && !self.is_listing
    }

    /// Looks at what has come from elsewhere. False: nothing.
    pub fn read_letters(&mut self) -> bool {
        let mut letters = std::mem::take(&mut self.letters);
        self.mailbox.collect(&mut letters);
        let is_any = !letters.is_empty();
        for letter in letters.drain(..) {
            self.on_letter(letter);
        }
        self.letters = letters;
        is_any
    }

    fn on_letter(&mut self, letter: Letter) {
        match letter {
            Letter::Reply(task, result) => self.on_reply(task, result),
            Letter::Answers(task, answers) => self.on_answers(task, answers),
            Letter::Kept(task, result) => self.on_kept(task, result),
            Letter::Drained(task) => self.on_drained(task),
            Letter::Managed { tag, response } => {
                self.managing -= 1;
                self.session.on_managed(tag, response, &mut self.out);
            }
            Letter::Targets(targets) => {
                (self.is_listing, self.has_resumed) = (false, true);
                self.session.on_targets(&targets, &mut self.out);
            }
            Letter::Taken(taken) => self.on_taken(taken),
            Letter::Confirmed(word) => self.on_confirmed(word),
            Letter::Heard => self.on_heard(),
            Letter::LetIn(errand, answer) => self.on_let_in(*errand, answer),
            Letter::Order(Order::Drain { abort: Abort::Yes, except, guard }) => self.clear(except, &guard),
            Letter::Order(Order::Drain { abort: Abort::No, except, guard }) => self.guard(except, &guard),
            Letter::Order(Order::End { why, guard }) => {
                self.ended.get_or_insert(why);
                self.guards.extend(guard);
            }
            Letter::Order(Order::AskLogout(seconds)) => {
                self.session.tell(spec::EVENT_LOGOUT_REQUESTED, seconds, &mut self.out);
            }
            Letter::Order(Order::EndWhenIdle) => self.ends_when_idle = true,
        }
    }

    /// Whether the session is over.
    pub fn ended(&mut self) -> Option<Ended> {
        let is_ending = self.logout.is_some() || self.ends_when_idle;
        if self.ended.is_none() && is_ending && self.is_idle() {
            if let Some(tag) = self.logout {
                self.session.on_logged_out(tag, &mut self.out);
                self.ended = Some(Ended::LoggedOut);
            } else {
                self.session.tell(spec::EVENT_CONNECTION_DROPPED, 0, &mut self.out);
                self.ended = Some(Ended::Shutdown);
            }
        }
        self.ended
    }

    /// Nothing more is asked of the device; what was asked for goes on.
    pub fn leave(&mut self) {
        self.ended.get_or_insert(Ended::Closed);
        self.abort_all();
        self.end_errands();
        self.account.on_ended();
        if let Some(seat) = &mut self.seat {
            seat.leave();
            self.guards.iter().for_each(|guard| seat.target.visits.guard(|host| host == seat.nexus, guard));
        }
        self.guards.clear();
    }

    pub fn is_idle(&self) -> bool {
        self.works.iter().all(Option::is_none)
    }

    fn manage(&mut self, manage: Manage) {
        let Manage { tag, function, lun, referenced } = manage;
        let Some(seat) = &self.seat else { unreachable!("there are no tasks in a discovery session") };
        let is_of_unit = matches!(function, spec::ABORT_TASK_SET | spec::CLEAR_TASK_SET | spec::LOGICAL_UNIT_RESET);
        let response = match function {
            _ if self.managing >= MANAGING_MAX => spec::FUNCTION_REJECTED,
            spec::ABORT_TASK => match referenced {
                Ok(task) => return self.abort_one(tag, task),
                Err(response) => response,
            },
            spec::TASK_REASSIGN => spec::REASSIGNMENT_NOT_SUPPORTED,
            _ if is_of_unit && !crate::scsi::is_lun_0(lun) => spec::LUN_DOES_NOT_EXIST,
            spec::ABORT_TASK_SET
            | spec::CLEAR_TASK_SET
            | spec::LOGICAL_UNIT_RESET
            | spec::TARGET_WARM_RESET
            | spec::TARGET_COLD_RESET => {
                let (target, nexus, mailbox) = (seat.target.clone(), seat.nexus, self.mailbox.clone());
                let (guard, own) = mpsc::unbounded_channel();
                self.clear(None, &guard); // now: what comes behind the request is not meant
                self.managing += 1;
                let record = self.record.clone();
                tokio::spawn(async move {
                    if function != spec::ABORT_TASK_SET && !target.may_reset(&record).await {
                        return mailbox.post(Letter::Managed { tag, response: spec::FUNCTION_REJECTED });
                    }
                    let response = target.manage(nexus, function, own).await;
                    mailbox.post(Letter::Managed { tag, response });
                    if function == spec::TARGET_COLD_RESET {
                        // "the target MUST [..] terminate all of its TCP connections"; this one after the response.
                        target.end_sessions(Ended::Reset, None);
                    }
                });
                return;
            }
            _ => spec::FUNCTION_NOT_SUPPORTED,
        };
        self.session.on_managed(tag, response, &mut self.out);
    }

    /// ABORT TASK is answered when nothing of the task can happen any more.
    fn abort_one(&mut self, tag: u32, task: TaskId) {
        let (guard, mut done) = mpsc::unbounded_channel();
        self.abort(task, Some(&guard));
        drop(guard);
        if done.try_recv() == Err(TryRecvError::Disconnected) {
            return self.session.on_managed(tag, spec::FUNCTION_COMPLETE, &mut self.out);
        }
        let mailbox = self.mailbox.clone();
        self.managing += 1;
        tokio::spawn(async move {
            while done.recv().await.is_some() {}
            mailbox.post(Letter::Managed { tag, response: spec::FUNCTION_COMPLETE });
        });
    }

    /// `which`: one target by name, or all. In a normal session it may ask for its own only, also without naming it.
    fn list(&mut self, which: Option<String>) {
        let own = self.record.names.target.clone();
        let which = which.map(|name| if name.is_empty() { own.clone().unwrap_or_default() } else { name });
        let is_wanted = move |name: &str| {
            which.as_ref().is_none_or(|which| which == name) && own.as_ref().is_none_or(|own| own == name)
        };
        self.is_listing = true;
        let (targets, record, portal) = (self.targets.clone(), self.record.clone(), self.portal.clone());
        tokio::spawn(async move {
            let mut entries = targets.list(&record.names.initiator).await;
            entries.retain(|entry| is_wanted(&entry.name));
            let records = entries.into_iter().map(|mut entry| {
                if entry.portals.iter().all(|known| known.group != portal.group) {
                    entry.portals.insert(0, portal.clone());
                }
                TargetRecord { name: entry.name, addresses: entry.portals.iter().map(Portal::to_string).collect() }
            });
            record.mailbox.post(Letter::Targets(records.collect()));
        });
    }
}
