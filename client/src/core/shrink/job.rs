//! What the gateway that has a volume does for the job of shrinking it (docs/decisions/040-shrink-in-use.md): asks how large it is, clears what lies behind
//! the new end, says so, and lets its clients go on with the size that has come of it. No I/O and no clock; the daemon and the simulator drive it.
//!
//! G1: it is cleared up to the size that the metadata service tells after the job began, and no other comes before the job ends: the session may not know
//! of an extension that others have used. G2: the hold ends only with a size that was asked for when the job could change it no more: else a client could
//! write behind a new end of which the gateway doesn't know yet, and find that again when the volume grows.

use super::{ShrinkAction, Shrinker};
use crate::core::cut;
use ashlar_types::control::{ControlError, ControlReply, ControlRequest};
use ashlar_types::job::Shrink;
use ashlar_types::{BlockError, BlockReply, DiskName, JobId, SessionId};

#[derive(Clone, Debug)]
pub enum ShrinkJobAction {
    /// Ask the metadata service, and answer by [`ShrinkJob::on_answer`], before anything else is asked.
    Ask {
        request: ControlRequest,
        /// It was asked before, to no avail: after a while.
        is_again: bool,
    },
    /// The volume has so many bytes: the session has to know before it gets what follows.
    Resize(u64),
    Disk(ShrinkAction),
    /// The hold ends, and the volume has so many bytes.
    Release(u64),
}

#[derive(Debug)]
enum Step {
    Size,
    Clear(Shrinker),
    /// Tells how it ended, and why the volume keeps its size if it does.
    End(Option<String>),
    /// Asks with which size clients go on; with a refusal, before that is told, so that who has heard of it finds the disk as it was.
    Release(Option<String>),
    Over,
}

/// See the header of this file.
#[derive(Debug)]
pub struct ShrinkJob {
    job: JobId,
    shrink: Shrink,
    disk: DiskName,
    /// Of the disk.
    session: SessionId,
    step: Step,
    is_held: bool,
    /// The disk is doing something for it.
    is_at_work: bool,
    is_asking: bool,
    /// The job is not known any more: nothing new is begun.
    is_lost: bool,
}

impl ShrinkJob {
    pub fn new(
        job: JobId,
        shrink: Shrink,
        disk: DiskName,
        session: SessionId,
        actions: &mut Vec<ShrinkJobAction>,
    ) -> ShrinkJob {
        let (is_held, is_at_work, is_asking, is_lost) = (false, false, false, false);
        let mut new =
            ShrinkJob { job, shrink, disk, session, step: Step::Size, is_held, is_at_work, is_asking, is_lost };
        new.ask(false, actions);
        new
    }

    /// Nothing is left to be done for it.
    pub fn is_over(&self) -> bool {
        matches!(self.step, Step::Over)
    }

    /// It was given up, or is somebody else's; or nobody knows how it ended.
    pub fn is_lost(&self) -> bool {
        self.is_lost
    }

    /// The time has come to say that it is still at work.
    pub fn tell(&mut self, actions: &mut Vec<ShrinkJobAction>) {
        let Step::Clear(shrinker) = &self.step else { return };
        if self.is_asking || self.is_lost {
            return;
        }
        self.is_asking = true;
        let request = ControlRequest::JobProgress {
            job: self.job,
            session: self.shrink.session,
            position: shrinker.position(),
            filled: shrinker.discarded(),
            trouble: None,
        };
        actions.push(ShrinkJobAction::Ask { request, is_again: false });
    }

    /// `None`: it could not be asked, or was not answered.
    pub fn on_answer(
        &mut self,
        answer: Option<Result<ControlReply, ControlError>>,
        actions: &mut Vec<ShrinkJobAction>,
    ) {
        self.is_asking = false;
        let is_unknown = matches!(answer, Some(Err(ControlError::NotFound { .. })));
        let size = match answer.clone().map(|result| result.map(ControlReply::split_encrypted)) {
            Some(Ok((ControlReply::Opened(grant), _))) if grant.session == self.session => Some(grant.size),
            _ => None,
        };
        match (&mut self.step, size) {
            (Step::Size, Some(size)) => self.begin(size, actions),
            (Step::Size, None) if is_unknown => (self.step, self.is_lost) = (Step::Over, true),
            (Step::Clear(_), _) => {
                self.is_lost |= is_unknown;
                self.leave(actions);
            }
            // Not found where it was told before and the answer was lost, too.
            (Step::End(refusal), _) if is_unknown || matches!(answer, Some(Ok(_))) => {
                let is_told = refusal.is_some();
                self.is_lost |= is_unknown;
                self.go_to(if is_told { Step::Over } else { Step::Release(None) }, actions);
            }
            // Whose session is not known keeps the hold: the barrier that fences it may be on its way.
            (Step::Release(refusal), size) if is_unknown || size.is_some() => {
                let next = refusal.take().map_or(Step::Over, |refusal| Step::End(Some(refusal)));
                actions.extend(size.map(ShrinkJobAction::Release));
                self.go_to(next, actions);
            }
            _ => self.ask(true, actions),
        }
    }

    /// Nobody's request reaches behind the new end any more.
    pub fn on_held(&mut self, actions: &mut Vec<ShrinkJobAction>) {
        if let Step::Clear(shrinker) = &mut self.step
            && !std::mem::replace(&mut self.is_held, true)
        {
            let next = shrinker.on_held();
            self.go_on(next, actions);
        }
    }

    /// Of what the disk was given last.
    pub fn on_done(&mut self, result: Result<BlockReply, BlockError>, actions: &mut Vec<ShrinkJobAction>) {
        if let Step::Clear(shrinker) = &mut self.step {
            let next = shrinker.on_done(result);
            self.go_on(next, actions);
        }
    }

    fn begin(&mut self, size: u64, actions: &mut Vec<ShrinkJobAction>) {
        let end = self.shrink.size;
        if end >= size {
            let refusal = format!("volume {} has only {size} bytes on this gateway", self.disk);
            return self.go_to(Step::End(Some(cut(&refusal))), actions);
        }
        let (shrinker, first) = Shrinker::new(end, size, self.shrink.force);
        self.step = Step::Clear(shrinker);
        actions.extend([ShrinkJobAction::Resize(size), ShrinkJobAction::Disk(first)]);
    }

    fn go_on(&mut self, next: Option<ShrinkAction>, actions: &mut Vec<ShrinkJobAction>) {
        let next = next.filter(|_| !self.is_lost);
        self.is_at_work = next.is_some();
        actions.extend(next.map(ShrinkJobAction::Disk));
        self.leave(actions);
    }

    /// Once the disk has nothing more to do for it, and it awaits no answer.
    fn leave(&mut self, actions: &mut Vec<ShrinkJobAction>) {
        let Step::Clear(shrinker) = &self.step else { return };
        let is_waiting = if self.is_held { self.is_at_work } else { !self.is_lost };
        if self.is_asking || is_waiting {
            return;
        }
        let next = match shrinker.outcome() {
            Some(Ok(())) if !self.is_lost => Step::End(None),
            Some(Err(refusal)) if !self.is_lost => Step::Release(Some(cut(&format!("volume {} {refusal}", self.disk)))),
            _ => Step::Release(None),
        };
        self.go_to(next, actions);
    }

    fn go_to(&mut self, next: Step, actions: &mut Vec<ShrinkJobAction>) {
        self.step = next;
        self.ask(false, actions);
    }

    fn ask(&mut self, is_again: bool, actions: &mut Vec<ShrinkJobAction>) {
        let request = match &self.step {
            Step::Size | Step::Release(_) => {
                ControlRequest::SessionGrant { name: self.disk.clone(), session: self.session }
            }
            Step::End(refusal) => {
                let (job, session, disk, refusal) = (self.job, self.shrink.session, self.session, refusal.clone());
                ControlRequest::ShrinkEnd { job, session, disk, refusal }
            }
            Step::Clear(_) | Step::Over => return,
        };
        self.is_asking = true;
        actions.push(ShrinkJobAction::Ask { request, is_again });
    }
}

#[cfg(test)]
mod tests;
