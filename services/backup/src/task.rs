//! Progress and cancellation of a running operation.

use crate::BackupError;
use tokio::sync::watch;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Phase {
    #[default]
    Preparing,
    /// A deletion in the same volume's backups has to end first.
    WaitingForLock,
    Verifying,
    Copying,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    pub phase: Phase,
    /// Bytes of this phase.
    pub done: u64,
    pub total: u64,
    /// A restore waits for room in its pool.
    pub is_paused: bool,
}

/// Shared between an operation and its caller.
#[derive(Debug, Default)]
pub struct Task {
    progress: watch::Sender<Progress>,
    is_cancelled: watch::Sender<bool>,
}

impl Task {
    pub fn progress(&self) -> watch::Receiver<Progress> {
        self.progress.subscribe()
    }

    /// Makes the operation clean up and return. Dropping its future instead leaves the cleanup to a later operation.
    pub fn cancel(&self) {
        self.is_cancelled.send_replace(true);
    }

    pub fn is_cancelled(&self) -> bool {
        *self.is_cancelled.borrow()
    }

    /// Resolves once the task is cancelled.
    pub async fn cancelled(&self) {
        // The sender is part of `self`, so the wait cannot fail.
        let _ = self.is_cancelled.subscribe().wait_for(|is_cancelled| *is_cancelled).await;
    }

    pub(crate) fn begin(&self, phase: Phase, total: u64) {
        self.progress.send_replace(Progress { phase, done: 0, total, is_paused: false });
    }

    pub(crate) fn set_paused(&self, is_paused: bool) {
        self.progress.send_modify(|progress| progress.is_paused = is_paused);
    }

    pub(crate) fn advance(&self, bytes: u64) {
        self.progress.send_modify(|progress| progress.done = progress.total.min(progress.done + bytes));
    }

    pub(crate) async fn unless_cancelled<T, E: Into<BackupError>>(
        &self,
        work: impl Future<Output = Result<T, E>>,
    ) -> Result<T, BackupError> {
        let mut is_cancelled = self.is_cancelled.subscribe();
        tokio::select! {
            biased;
            _ = is_cancelled.wait_for(|is_cancelled| *is_cancelled) => Err(BackupError::Cancelled),
            result = work => result.map_err(Into::into),
        }
    }
}
