//! Reads the body of a response, into memory or as a stream.

use crate::HttpError;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::body::{Buf, Bytes, Incoming};
use std::io::{self, Read};
use std::time::Duration;
use tokio::sync::mpsc;

const QUEUED_FRAMES_MAX: usize = 16;

/// `None` is the end of the body. A closed channel is not, because a runtime that shuts down also closes it.
type Frame = Result<Option<Bytes>, HttpError>;

pub async fn read_body(body: Incoming, bytes_max: usize) -> Result<Bytes, HttpError> {
    match Limited::new(body, bytes_max).collect().await {
        Ok(collected) => Ok(collected.to_bytes()),
        Err(error) if error.is::<LengthLimitError>() => Err(HttpError::TooLarge),
        Err(error) => Err(HttpError::Incomplete(error)),
    }
}

/// Streams a body to a blocking thread. It reports the end of the file only if the whole body has arrived.
#[derive(Debug)]
pub struct BodyReader {
    frames: mpsc::Receiver<Frame>,
    frame: Bytes,
    is_complete: bool,
    map_error: fn(HttpError) -> io::Error,
}

impl BodyReader {
    /// Starts to receive on the current runtime. Reading fails if the server sends nothing for `stall_timeout`.
    pub fn spawn(body: Incoming, stall_timeout: Duration, map_error: fn(HttpError) -> io::Error) -> BodyReader {
        let (sender, frames) = mpsc::channel(QUEUED_FRAMES_MAX);
        tokio::spawn(receive(body, stall_timeout, sender));
        BodyReader { frames, frame: Bytes::new(), is_complete: false, map_error }
    }
}

impl Read for BodyReader {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        while self.frame.is_empty() && !self.is_complete {
            let closed = || Err(HttpError::Incomplete("the connection was closed".into()));
            match self.frames.blocking_recv().unwrap_or_else(closed).map_err(self.map_error)? {
                Some(frame) => self.frame = frame,
                None => self.is_complete = true,
            }
        }
        let count = to.len().min(self.frame.len());
        self.frame.copy_to_slice(&mut to[..count]);
        Ok(count)
    }
}

/// Ends with the body, at its first error, or when the reader is dropped.
async fn receive(mut body: Incoming, stall_timeout: Duration, frames: mpsc::Sender<Frame>) {
    loop {
        let frame = match tokio::time::timeout(stall_timeout, body.frame()).await {
            Ok(None) => Ok(None),
            Ok(Some(Ok(frame))) => Ok(Some(frame.into_data().unwrap_or_default())),
            Ok(Some(Err(error))) => Err(HttpError::Incomplete(error.into())),
            Err(_) => Err(HttpError::Timeout(stall_timeout)),
        };
        let is_last = !matches!(frame, Ok(Some(_)));
        if frames.send(frame).await.is_err() || is_last {
            return;
        }
    }
}
