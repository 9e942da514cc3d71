//! Whether a session may use the disk, where several gateways serve it. The disk is at one of them at a time; a command that comes to another one has it taken there.
//! M1: after the disk has come, a session uses it only when its initiator has answered a ping that was sent after that. What was read before may be commands that
//! it has given up, and sent again on another path, while this gateway was stopped or cut off. Who answers still waits for whatever he has not aborted.
//! So what was under way here when another gateway took the disk begins again when it has come back, unless it has done a part of its work.
//! M2: a command is refused by reservations, or changes or tells them, only when the cluster has said since it came that the disk is here: another gateway may
//! have changed them.
//! M3: what the session may have is asked anew when the disk has come: it may have been detached meanwhile, and attached for another host or with another secret.
//! M4: a reset that came to another gateway has taken the disk there, and is known here when it comes back. What had come before does nothing any more.

use super::Ended;
use super::mailbox::{Letter, Order};
use super::service::Service;
use super::shelf::Disk;
use super::work::Stage;
use crate::protocol::{Refusal, TaskId};
use crate::scsi::{Cdb, Concern, LogicalUnit, Response, SenseKey, Status, code};

/// What the session has of the disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Footing {
    #[default]
    Firm,
    /// The disk is at another gateway, as far as is known.
    Lost,
    Taking,
    /// M1: by the answer to this ping.
    Proving(u32),
}

/// A command that isn't admitted.
#[derive(Clone, Copy, Debug)]
pub(super) struct Request {
    pub lun: [u8; 8],
    pub cdb: Cdb,
    pub sent: u32,
    /// How many resets at other gateways were known when it came (M4).
    pub resets: u64,
}

impl Service {
    /// Admits a command, or holds it back until the session may speak for the disk.
    pub(super) fn consider(&mut self, task: TaskId, request: Request) {
        let Some(seat) = &self.seat else { unreachable!("there are no commands in a discovery session") };
        if seat.disk.tenure.is_none() {
            return self.admit(task, request, true);
        }
        match (LogicalUnit::concern(request.lun, &request.cdb), self.footing) {
            (Concern::Path, _) | (Concern::Disk, Footing::Firm) => self.admit(task, request, false),
            (Concern::News | Concern::Capacity, _) => self.hold_for_news(task, request),
            (Concern::Reservations, Footing::Firm) => self.hold_for_word(task, request),
            (_, _) => {
                if self.footing == Footing::Lost {
                    let (target_name, cdb) = (&seat.target.name, request.cdb);
                    tracing::debug!(%target_name, ?cdb, "a SCSI command needs a volume that another gateway owns");
                }
                self.hold(task, request);
                self.take_disk();
            }
        }
    }

    fn hold(&mut self, task: TaskId, request: Request) {
        self.work(task).stage = Stage::Held(request);
    }

    /// M2.
    pub(super) fn hold_for_word(&mut self, task: TaskId, request: Request) {
        self.hold(task, request);
        match self.footing {
            Footing::Firm => self.ask(),
            _ => self.take_disk(),
        }
    }

    fn ask(&mut self) {
        let Some(seat) = self.seat.as_ref().filter(|_| self.asked.is_none()) else { return };
        self.asked = Some(self.commands);
        let (target, tenure, mailbox) = (seat.target.clone(), seat.disk.number(), self.mailbox.clone());
        let record = self.record.clone();
        tokio::spawn(async move {
            let confirm = async {
                let is_here = target.confirm(tenure).await?;
                // A new attachment counts its tenures from zero, so the number may match by chance.
                target.lets_in(&record).await?;
                Ok(is_here)
            };
            mailbox.post(Letter::Confirmed(confirm.await));
        });
    }

    pub(super) fn on_confirmed(&mut self, word: Result<bool, Refusal>) {
        let asked = self.asked.take().expect("there is one question at a time");
        if self.footing != Footing::Firm {
            return self.take_disk(); // then they go on
        }
        match word {
            Ok(true) => {
                for (task, request) in self.held(asked) {
                    self.admit(task, request, true);
                }
            }
            Ok(false) => {
                self.on_disk_gone(self.tenure());
                self.take_disk();
            }
            Err(Refusal::NotAuthorized) => {
                return self.mailbox.post(Letter::Order(Order::End { why: Ended::DeviceLost, guard: None }));
            }
            Err(refusal) => {
                tracing::warn!(
                    reason = %refusal,
                    "the initiator must retry a reservation command: the cluster does not respond"
                );
                for (task, _) in self.held(asked) {
                    self.refuse(task, Response::bare(Status::Busy));
                }
            }
        }
        if self.footing == Footing::Firm && !self.held(u64::MAX).is_empty() {
            self.ask(); // they came after the question
        }
    }

    fn held(&self, last: u64) -> Vec<(TaskId, Request)> {
        self.waiting(last, Stage::held)
    }

    /// The commands at such a stage, in their order, as far as they came before this one.
    pub(super) fn waiting(&self, last: u64, at: fn(&Stage) -> Option<Request>) -> Vec<(TaskId, Request)> {
        let waiting = (0..).zip(&self.works).filter_map(|(task, work)| {
            let work = work.as_ref().filter(|work| work.number <= last)?;
            Some((work.number, task, at(&work.stage)?))
        });
        let mut waiting: Vec<(u64, TaskId, Request)> = waiting.collect();
        waiting.sort_unstable_by_key(|(number, ..)| *number);
        waiting.into_iter().map(|(_, task, request)| (task, request)).collect()
    }

    pub(super) fn resets(&self) -> u64 {
        self.seat.as_ref().map_or(0, |seat| seat.target.unit.resets())
    }

    pub(super) fn tenure(&self) -> u64 {
        self.seat.as_ref().map_or(0, |seat| seat.disk.number())
    }

    /// The device has said that it is no longer ours, or the cluster has.
    pub(super) fn on_disk_gone(&mut self, tenure: u64) {
        let Some(seat) = &self.seat else { return };
        seat.target.on_taken_away(tenure);
        if self.footing == Footing::Firm && seat.disk.number() == tenure {
            self.footing = Footing::Lost;
        }
    }

    fn take_disk(&mut self) {
        let Some(seat) = self.seat.as_ref().filter(|_| self.footing == Footing::Lost) else { return };
        let (target, known, mailbox) = (seat.target.clone(), seat.disk.number(), self.mailbox.clone());
        let record = self.record.clone();
        self.footing = Footing::Taking;
        tokio::spawn(async move {
            let take = async {
                // Who may not use it doesn't take it from those who may.
                target.lets_in(&record).await?;
                let disk = target.take(known).await?;
                target.lets_in(&record).await?; // M3
                Ok(disk)
            };
            mailbox.post(Letter::Taken(take.await));
        });
    }

    pub(super) fn on_taken(&mut self, taken: Result<Disk, Refusal>) {
        let Some(seat) = &mut self.seat else { return };
        match taken {
            Ok(disk) => {
                seat.disk = disk;
                self.footing = Footing::Proving(self.session.ping(&mut self.out));
            }
            Err(refusal) => {
                tracing::warn!(
                    target_name = %seat.target.name,
                    reason = %refusal,
                    "cannot take over the iSCSI volume from its current gateway"
                );
                // An error would reach whoever uses the disk. Without an answer the initiator logs in anew, if it still may.
                match refusal {
                    Refusal::Unavailable(_) => self.footing = Footing::Lost,
                    Refusal::NotFound => return seat.target.lose(),
                    _ => {
                        let end = Order::End { why: Ended::DeviceLost, guard: None };
                        return self.mailbox.post(Letter::Order(end));
                    }
                }
                // Whoever has another path tries that.
                let response = seat.target.unit.refuse(SenseKey::NotReady, code::TARGET_PORT_IN_UNAVAILABLE_STATE);
                for (task, _) in self.held(u64::MAX) {
                    self.refuse(task, response.clone());
                }
            }
        }
    }

    pub(super) fn on_pong(&mut self, tag: u32) {
        if self.footing == Footing::Proving(tag) {
            self.footing = Footing::Firm;
            for (task, request) in self.held(u64::MAX) {
                self.consider(task, request);
            }
        }
        self.go_on_errands(tag);
    }

    /// The answer to a command that had done a part of its work when the disk was taken: it is to be sent again, here or on another path.
    pub(super) fn moved_away(&self) -> Response {
        match &self.seat {
            Some(seat) => seat.target.unit.refuse(SenseKey::UnitAttention, code::ASYMMETRIC_ACCESS_STATE_CHANGED),
            None => unreachable!("there are no commands in a discovery session"),
        }
    }
}
