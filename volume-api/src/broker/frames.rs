//! Reads and writes the frames of `amq-protocol` on a stream.

use super::AmqpError;
use amq_protocol::frame::{AMQPFrame, gen_frame, parse_frame};
use amq_protocol::protocol::{AMQPClass, channel, connection};
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufWriter};

/// In both directions. A publisher receives only short methods.
pub(super) const FRAME_BYTES_MAX: usize = 8192;

pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin + 'static {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin + 'static> Stream for S {}

pub(super) struct Frames {
    stream: BufWriter<Box<dyn Stream>>,
    input: Vec<u8>,
}

impl Frames {
    pub fn new(stream: impl Stream) -> Frames {
        Frames { stream: BufWriter::new(Box::new(stream)), input: Vec::new() }
    }

    /// The frame may stay in a buffer until the next [`Frames::receive`].
    pub async fn send(&mut self, frame: AMQPFrame) -> Result<(), AmqpError> {
        let (bytes, _) = gen_frame(&frame)(Vec::new().into()).map_err(io::Error::other)?.into_inner();
        Ok(self.stream.write_all(&bytes).await?)
    }

    /// Returns the next method. One that closes the channel or the connection is an error.
    pub async fn receive(&mut self) -> Result<AMQPClass, AmqpError> {
        self.stream.flush().await?;
        let (code, text) = loop {
            match self.next_frame().await? {
                AMQPFrame::Heartbeat => {}
                AMQPFrame::Method(_, AMQPClass::Connection(connection::AMQPMethod::Close(close))) => {
                    break (close.reply_code, close.reply_text);
                }
                AMQPFrame::Method(_, AMQPClass::Channel(channel::AMQPMethod::Close(close))) => {
                    break (close.reply_code, close.reply_text);
                }
                AMQPFrame::Method(_, method) => return Ok(method),
                _ => return Err(AmqpError::Protocol),
            }
        };
        Err(AmqpError::Refused { code, text: text.into() })
    }

    async fn next_frame(&mut self) -> Result<AMQPFrame, AmqpError> {
        loop {
            match parse_frame(self.input.as_slice()) {
                Ok((rest, frame)) => {
                    self.input = rest.to_vec();
                    return Ok(frame);
                }
                Err(error) if error.is_incomplete() && self.input.len() < FRAME_BYTES_MAX => {}
                Err(_) => return Err(AmqpError::Protocol),
            }
            let room = FRAME_BYTES_MAX - self.input.len();
            self.input.reserve(room);
            if (&mut self.stream).take(room as u64).read_buf(&mut self.input).await? == 0 {
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the broker closed the connection").into());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn error_after(bytes: &[u8]) -> AmqpError {
        let (ours, mut theirs) = tokio::io::duplex(1 << 16);
        theirs.write_all(bytes).await.expect("it fits");
        drop(theirs);
        Frames::new(ours).receive().await.expect_err("not a method")
    }

    #[tokio::test]
    async fn other_protocols_and_broken_frames_are_errors() {
        let oversized = [&[1, 0, 0, 255, 255, 255, 255][..], &[0; FRAME_BYTES_MAX]].concat();
        for bytes in [&b"HTTP/1.1 400 Bad Request\r\n"[..], b"AMQP\0\x01\0\0", b"\x15\x03\x03\0\x02", &oversized] {
            assert!(matches!(error_after(bytes).await, AmqpError::Protocol));
        }
        assert!(matches!(error_after(&[1, 0, 0, 0]).await, AmqpError::Io(_)));
    }
}
