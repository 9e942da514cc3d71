//! Shrinks a volume that this gateway has open, or opens it for that: drives core/shrink/job.rs, which knows how.

use super::cluster::Cluster;
use super::gateway::Gateway;
use super::volume::Volume;
use super::worker::{AGAIN_PAUSE, Done, Lost, TELL_PAUSE, ToChannel};
use crate::core::{ShrinkAction, ShrinkJob, ShrinkJobAction, cut};
use ashlar_types::control::{ControlError, ControlReply, ControlRequest};
use ashlar_types::job::Shrink;
use ashlar_types::{BlockRequest, Completions, JobId, Name, SessionId};
use ashlar_wire_control::ControlClientError;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

/// Of who could not open the disk: no session has this number.
const NO_DISK: SessionId = SessionId(0);

/// The job of shrinking one volume, in the gateway that has it.
pub(super) struct Shrinking<'a> {
    cluster: &'a Cluster,
    gateway: &'a Gateway,
    job: JobId,
    shrink: Shrink,
}

impl<'a> Shrinking<'a> {
    pub(super) fn new(cluster: &'a Cluster, gateway: &'a Gateway, job: JobId, shrink: Shrink) -> Shrinking<'a> {
        Shrinking { cluster, gateway, job, shrink }
    }

    pub(super) async fn run(&self, name: &Name) -> Result<(), Lost> {
        // Not counted down if this future is dropped, because the shrink's last request may then be under way.
        self.gateway.unfinished_shrinks().fetch_add(1, Ordering::AcqRel);
        let result = match self.gateway.open(name.as_str()).await {
            Ok(open) => self.shrink(open.volume()).await,
            Err(error) => self.refuse(cut(&error.to_string())).await,
        };
        self.gateway.unfinished_shrinks().fetch_sub(1, Ordering::AcqRel);
        result
    }

    async fn shrink(&self, volume: &Volume) -> Result<(), Lost> {
        // Somebody may have given up one that is still at it here, and asked for another.
        let _turn = volume.shrinking().await;
        let (sender, mut done) = mpsc::unbounded_channel::<Done>();
        let completions: Arc<dyn Completions> = Arc::new(ToChannel(sender));
        let mut tell_at = Instant::now() + TELL_PAUSE;
        let mut held: Option<oneshot::Receiver<()>> = None;
        let mut asked = None;
        let mut actions = Vec::new();
        let mut job = ShrinkJob::new(self.job, self.shrink, volume.name().clone(), volume.session(), &mut actions);
        loop {
            for action in actions.drain(..) {
                match action {
                    ShrinkJobAction::Ask { request, is_again } => asked = Some(Box::pin(self.ask(request, is_again))),
                    // Nobody else holds it off, so no answer is older than a hold.
                    ShrinkJobAction::Resize(size) => volume.resize(size, volume.size_mark()),
                    ShrinkJobAction::Disk(ShrinkAction::Hold(end)) => held = Some(volume.hold(end)),
                    ShrinkJobAction::Disk(ShrinkAction::Submit(op)) => {
                        volume.submit_beyond_hold(BlockRequest { tag: 0, op }, &completions);
                    }
                    ShrinkJobAction::Release(size) => {
                        volume.release(size);
                        tracing::info!(volume = %volume.name(), size, "serving the volume at its new size");
                    }
                }
            }
            if job.is_over() {
                return if job.is_lost() { Err(Lost) } else { Ok(()) };
            }
            // Nobody is served any more, at any size.
            if volume.is_fenced() {
                return Err(Lost);
            }
            tokio::select! {
                answer = async { asked.as_mut().expect("looked at").await }, if asked.is_some() => {
                    asked = None;
                    job.on_answer(answer, &mut actions);
                }
                answer = async { held.as_mut().expect("looked at").await }, if held.is_some() => {
                    held = None;
                    // Without an answer it has ended.
                    answer.map_err(|_| Lost)?;
                    job.on_held(&mut actions);
                }
                Some((_, result)) = done.recv() => job.on_done(result, &mut actions),
                () = tokio::time::sleep_until(tell_at) => {
                    tell_at = Instant::now() + TELL_PAUSE;
                    job.tell(&mut actions);
                }
            }
        }
    }

    /// `None`: nothing was heard.
    async fn ask(&self, request: ControlRequest, is_again: bool) -> Option<Result<ControlReply, ControlError>> {
        if is_again {
            tokio::time::sleep(AGAIN_PAUSE).await;
        }
        match self.cluster.control().request(request).await {
            Ok(reply) => Some(Ok(reply)),
            Err(ControlClientError::Refused(error)) => Some(Err(error)),
            Err(error) => {
                tracing::debug!(job = %self.job, %error, "a shrink request did not reach the metadata service");
                None
            }
        }
    }

    /// Says why it cannot be begun, until that is heard.
    async fn refuse(&self, why: String) -> Result<(), Lost> {
        let (job, session, disk) = (self.job, self.shrink.session, NO_DISK);
        let mut is_again = false;
        loop {
            let request = ControlRequest::ShrinkEnd { job, session, disk, refusal: Some(why.clone()) };
            match self.ask(request, is_again).await {
                Some(Ok(_)) => return Ok(()),
                // Said before, and the answer was lost; or given up.
                Some(Err(ControlError::NotFound { .. })) => return Err(Lost),
                Some(Err(_)) | None => is_again = true,
            }
        }
    }
}
