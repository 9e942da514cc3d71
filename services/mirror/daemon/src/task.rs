//! Tasks that end with their owner or at a timeout, so that an abandoned transfer leaves nothing running.

use crate::MirrorError;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

const STALL_TIMEOUT: Duration = Duration::from_secs(120);

/// A transfer that waits for an unavailable PG must give its place to the mirrors in other pools, and report why.
pub(crate) async fn unless_stalled<T>(request: impl Future<Output = T>) -> Result<T, MirrorError> {
    tokio::time::timeout(STALL_TIMEOUT, request).await.map_err(|_| MirrorError::Stalled)
}

pub(crate) struct Task<T>(JoinHandle<T>);

impl<T: Send + 'static> Task<T> {
    pub(crate) fn spawn(future: impl Future<Output = T> + Send + 'static) -> Task<T> {
        Task(tokio::spawn(future))
    }

    /// For work that would keep the runtime's threads from their other tasks. Once it has begun, it runs to its end.
    pub(crate) fn spawn_blocking(work: impl FnOnce() -> T + Send + 'static) -> Task<T> {
        Task(tokio::task::spawn_blocking(work))
    }
}

impl<T> Future for Task<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        match std::task::ready!(Pin::new(&mut self.0).poll(context)).map_err(|error| error.try_into_panic()) {
            Ok(value) => Poll::Ready(value),
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            // The runtime is shutting down, and is about to drop the owner too.
            Err(Err(_)) => Poll::Pending,
        }
    }
}

impl<T> Drop for Task<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// The items of a task that works a bounded number of items ahead.
pub(crate) struct Stream<T> {
    items: mpsc::Receiver<T>,
    producer: Option<Task<Result<(), MirrorError>>>,
}

impl<T> Stream<T> {
    /// The producer may ignore a failed send: that happens only while it is being cancelled.
    pub(crate) fn spawn<F>(ahead: usize, produce: impl FnOnce(mpsc::Sender<T>) -> F) -> Stream<T>
    where
        F: Future<Output = Result<(), MirrorError>> + Send + 'static,
    {
        let (sender, items) = mpsc::channel(ahead);
        Stream { items, producer: Some(Task::spawn(produce(sender))) }
    }

    /// Returns `None` only if the producer has succeeded. This is cancel-safe.
    pub(crate) async fn next(&mut self) -> Result<Option<T>, MirrorError> {
        if let Some(item) = self.items.recv().await {
            return Ok(Some(item));
        }
        let Some(producer) = &mut self.producer else { return Ok(None) };
        let result = producer.await;
        self.producer = None;
        result.map(|()| None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_failed_producer_does_not_look_like_the_end_of_its_stream() {
        let mut stream = Stream::spawn(1, |items| async move {
            items.send(7).await.unwrap();
            Err(MirrorError::Gone)
        });
        assert!(matches!(stream.next().await, Ok(Some(7))));
        assert!(matches!(stream.next().await, Err(MirrorError::Gone)));
    }

    #[tokio::test]
    async fn a_dropped_task_is_cancelled() {
        let (held, released) = tokio::sync::oneshot::channel::<()>();
        drop(Task::spawn(async move {
            std::future::pending::<()>().await;
            held.send(())
        }));
        assert!(released.await.is_err());
    }
}
