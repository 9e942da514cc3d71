//! Takes any number of mirrors through their stages side by side, so that one failure does not hold up the others.

use super::advice;
use crate::ProtectError;
use ashlar_health::mirrors::transferred_bytes;
use ashlar_health::text::name_some;
use ashlar_mirror::{now_ms, random_id};
use ashlar_mirror_core::procedure::{Facts, Next, Refusal, Stage};
use ashlar_ops::WaitError;
use ashlar_types::control::{ControlError, ControlRequest};
use ashlar_types::error_text::one_line;
use ashlar_types::mirror::{Mirror, MirrorAction, MirrorChange, MirrorList, MirrorQuery, MirrorState, PointId};
use ashlar_wire_control::{ControlClientError, MetadataService};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const POLL: Duration = Duration::from_millis(100);
/// The time for the effect of a command on the other side to arrive here.
const NEWS_DELAY: Duration = Duration::from_secs(3);
/// A PG may first have to replace a primary that died.
const FENCE_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub struct Task {
    /// As last seen.
    pub mirror: Mirror,
    pub failure: Option<String>,
    stage: Stage,
    /// The pending refusal, and when it first arose.
    doubt: Option<(String, Instant)>,
    trouble: Option<String>,
}

impl Task {
    fn is_pending(&self) -> bool {
        self.stage != Stage::Done && self.failure.is_none()
    }
}

#[derive(Debug)]
pub enum Event {
    /// Says what holds a mirror up. Each reason is reported once.
    Waiting(String),
    /// The bytes of the unfinished transfers.
    Transferred(u64),
}

#[derive(Debug)]
pub struct Runner<'a, S> {
    pub service: &'a S,
    /// How the caller's users ask for clients to be fenced, for the refusal of an attached volume.
    pub force_option: &'a str,
    /// How long all mirrors together may make no progress.
    pub timeout: Duration,
}

impl<S: MetadataService> Runner<'_, S> {
    /// Stops waiting when `interrupt` completes, and takes back the stages that must not stay unfinished.
    pub async fn run(
        &self,
        mirrors: Vec<Mirror>,
        stage: Stage,
        watch: impl FnMut(Event),
        interrupt: impl Future,
    ) -> Result<Vec<Task>, ControlClientError> {
        let task = |mirror| Task { mirror, failure: None, stage, doubt: None, trouble: None };
        let mut tasks: Vec<Task> = mirrors.into_iter().map(task).collect();
        let stopped = self.drive(&mut tasks, watch, interrupt).await?;
        for task in tasks.iter_mut().filter(|task| task.stage != Stage::Done) {
            let mut failure = task.failure.take().or(task.doubt.take().map(|(why, _)| why)).unwrap_or_else(|| {
                let why = match stopped {
                    Stopped::Interrupted => "interrupted".to_owned(),
                    Stopped::Idle => {
                        let why = task.trouble.clone().unwrap_or_else(|| advice::check_services(&task.mirror.peer));
                        format!("no progress for {} s: {why}", self.timeout.as_secs())
                    }
                };
                format!("{why}; {}", advice::aftermath(task.stage, &task.mirror))
            });
            if let Some(action) = task.stage.undo()
                && let Err(error) = self.service.request(task.mirror.change(now_ms(), action).into()).await
            {
                failure += &format!("; the rollback failed: {}", one_line(&error));
            }
            task.failure = Some(failure);
        }
        Ok(tasks)
    }

    async fn drive(
        &self,
        tasks: &mut [Task],
        mut watch: impl FnMut(Event),
        interrupt: impl Future,
    ) -> Result<Stopped, ControlClientError> {
        let mut interrupt = std::pin::pin!(interrupt);
        let (mut moved_at, mut last_bytes, mut reported) = (Instant::now(), 0, BTreeSet::new());
        loop {
            let asked_at = Instant::now();
            let list = super::list(self.service, MirrorQuery::default()).await?;
            // A long list must not keep the metadata leader busy.
            let pause = (asked_at.elapsed() * 4).clamp(POLL, 10 * POLL);
            let mut has_moved = false;
            for task in tasks.iter_mut().filter(|task| task.is_pending()) {
                let before = task.stage;
                task.failure = self.advance(task, &list).await.err();
                has_moved |= task.stage != before;
                if let Some(trouble) = task.trouble.as_ref().filter(|trouble| reported.insert((*trouble).clone())) {
                    watch(Event::Waiting(format!("mirror {} is waiting: {trouble}", task.mirror.name)));
                }
            }
            let pending: Vec<&Task> = tasks.iter().filter(|task| task.is_pending()).collect();
            let own_bytes: u64 = pending.iter().filter_map(|task| transferred_bytes(&task.mirror)).sum();
            watch(Event::Transferred(own_bytes));
            let bytes = own_bytes + bytes_ahead(&pending, &list);
            if std::mem::replace(&mut last_bytes, bytes) != bytes || has_moved {
                moved_at = Instant::now();
            }
            if pending.is_empty() || asked_at >= moved_at + self.timeout {
                return Ok(Stopped::Idle);
            }
            tokio::select! {
                biased;
                _ = &mut interrupt => return Ok(Stopped::Interrupted),
                () = sleep(if has_moved { Duration::ZERO } else { pause }) => {}
            }
        }
    }

    async fn advance(&self, task: &mut Task, list: &MirrorList) -> Result<(), String> {
        task.trouble = None;
        let Some(mirror) = list.mirrors.iter().find(|mirror| mirror.id == task.mirror.id) else {
            let was_expected = matches!(task.stage, Stage::Disable { .. } | Stage::AwaitRemoval);
            task.stage = Stage::Done;
            return if was_expected { Ok(()) } else { Err(advice::refusal(Refusal::Disabled, &task.mirror)) };
        };
        task.mirror = mirror.clone();
        let link = list.link(&mirror.peer);
        let facts = Facts::new(mirror, link, now_ms(), PointId(random_id()));
        let doubted_at = task.doubt.take().map_or_else(Instant::now, |(_, at)| at);
        match task.stage.next(facts) {
            Next::Go(stage) => task.stage = stage,
            Next::Wait => task.trouble = advice::trouble(mirror, link),
            Next::Refuse(why) if why.is_provisional() && doubted_at.elapsed() < NEWS_DELAY && !facts.is_link_down => {
                task.doubt = Some((advice::refusal(why, mirror), doubted_at));
            }
            Next::Refuse(why) => return Err(advice::refusal(why, mirror)),
            Next::Send(action, stage) => match self.send(mirror, action).await {
                Ok(()) => task.stage = stage,
                Err(ProtectError::Control(ControlClientError::Refused(ControlError::Conflict(_)))) => {}
                Err(ProtectError::Control(ControlClientError::Refused(refusal @ ControlError::Attached { .. }))) => {
                    return Err(format!("{refusal}, or fence its holder with {}", self.force_option));
                }
                Err(error) => return Err(one_line(&error)),
            },
        }
        Ok(())
    }

    async fn send(&self, mirror: &Mirror, action: MirrorAction) -> Result<(), ProtectError> {
        let fences = matches!(action, MirrorAction::Demote { force: true, .. });
        let request = MirrorChange { expected: Some(mirror.revision), ..mirror.change(now_ms(), action) }.into();
        if fences {
            fence(self.service, mirror, request).await
        } else {
            Ok(self.service.request(request).await.map(drop)?)
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum Stopped {
    /// All tasks have ended or stalled.
    Idle,
    Interrupted,
}

/// Only a few long copies run at once, so their progress counts for those that wait for their turn.
fn bytes_ahead(pending: &[&Task], list: &MirrorList) -> u64 {
    let is_copying = |mirror: &Mirror| matches!(mirror.state(), MirrorState::FirstCopy | MirrorState::Resyncing);
    let queued = pending.iter().filter(|task| is_copying(&task.mirror) && task.trouble.is_none());
    let peers: BTreeSet<_> = queued.map(|task| &task.mirror.peer).collect();
    list.mirrors
        .iter()
        .filter(|other| is_copying(other) && peers.contains(&other.peer))
        .filter_map(transferred_bytes)
        .sum()
}

/// Deletes the volumes' iSCSI targets together with their attachments, and waits until no client can write.
async fn fence(service: &dyn MetadataService, mirror: &Mirror, demotion: ControlRequest) -> Result<(), ProtectError> {
    let mut volumes = Vec::new();
    for member in &mirror.members {
        volumes.push(ashlar_ops::volume(service, &member.name).await?);
    }
    ashlar_ops::attachment::end_all(service, &volumes, demotion).await?;
    for volume in volumes {
        let pgs = match ashlar_ops::fence::wait(service, volume.id, FENCE_TIMEOUT).await {
            Ok(()) => continue,
            Err(WaitError::Control(error)) => return Err(error.into()),
            Err(WaitError::TimedOut { pgs }) => name_some(pgs.unwrap_or_default().iter()),
        };
        return Err(ProtectError::Refused(format!(
            "volume {} was demoted, but the previous holder is still not fenced after {} s: waiting for {pgs}; see \
             `ashlar status`",
            volume.name,
            FENCE_TIMEOUT.as_secs()
        )));
    }
    Ok(())
}
