//! What other gateways have done that hosts are to be told of: resets, reservations that they have lost, and a new size. A host that looks at its path hears of it at once.
//! H1: a command that brings news is answered when the cluster was asked after it had come, or gives no answer soon.

use super::mailbox::Letter;
use super::service::Service;
use super::shelf::OpenTarget;
use super::tenure::Request;
use super::work::Stage;
use crate::protocol::TaskId;
use crate::scsi::{Concern, LogicalUnit};
use std::time::Duration;

/// The path is in order even if the cluster doesn't answer, and the host must not take it for lost.
const HEARING_MAX: Duration = Duration::from_secs(1);

impl OpenTarget {
    /// Learns what the reservations are, if this gateway may not know.
    async fn listen(&self) {
        let disk = self.disk().clone();
        if disk.is_here() {
            match self.targets.confirm(&self.name, disk.number()).await {
                Ok(None) => self.on_taken_away(disk.number()),
                // Nobody else has changed them.
                _ => return,
            }
        }
        if let Ok(reservations) = self.targets.reservations(&self.name).await {
            self.unit.obey(reservations);
        }
    }
}

impl Service {
    pub(super) fn hold_for_news(&mut self, task: TaskId, request: Request) {
        self.work(task).stage = Stage::Listening(request);
        self.listen();
    }

    fn listen(&mut self) {
        let Some(seat) = self.seat.as_ref().filter(|_| self.listening.is_none()) else { return };
        self.listening = Some(self.commands);
        let (target, mailbox) = (seat.target.clone(), self.mailbox.clone());
        let mut requests = self.waiting(u64::MAX, Stage::listening).into_iter();
        let needs_size =
            requests.any(|(_, request)| LogicalUnit::concern(request.lun, &request.cdb) == Concern::Capacity);
        tokio::spawn(async move {
            let size = async {
                if needs_size {
                    target.targets.refresh_size(&target.name).await;
                }
            };
            // What it has not learned now it learns later.
            let _ = tokio::time::timeout(HEARING_MAX, async { tokio::join!(size, target.listen()) }).await;
            mailbox.post(Letter::Heard);
        });
    }

    pub(super) fn on_heard(&mut self) {
        let last = self.listening.take().expect("there is one question at a time");
        for (task, request) in self.waiting(last, Stage::listening) {
            // It does nothing to the disk, so a reset that came after it has no reason to end it.
            let resets = self.resets();
            self.admit(task, Request { resets, ..request }, false);
        }
        if !self.waiting(u64::MAX, Stage::listening).is_empty() {
            self.listen(); // they came after the question
        }
    }
}
