//! Decompresses a stream. It ends only where its input does, so that no later frame is missed and the input's own checks run.

use super::Reader;
use crate::identify::Compression;
use lzma_rust2::{LzmaReader, XzReader};
use std::io::{self, BufRead, BufReader, Read};

type Input = BufReader<Marked>;

/// Reads any number of frames (members, streams) in a row, as parallel compressors write them, and skips zero padding after each.
pub struct Decompressed {
    compression: Compression,
    window_bytes_max: u64,
    state: State,
}

enum State {
    Between(Input),
    Within(Box<Frame>),
    Failed,
}

enum Frame {
    Gzip(flate2::bufread::GzDecoder<Input>),
    Xz(Box<XzReader<Input>>),
    Lzma(Box<LzmaReader<Input>>),
    Zstd(zstd::Decoder<'static, Input>),
    Bzip2(bzip2::bufread::BzDecoder<Input>),
    Lz4(lz4_flex::frame::FrameDecoder<Input>),
}

impl Decompressed {
    pub fn new(from: Reader, compression: Compression, window_bytes_max: u64) -> Decompressed {
        let state = State::Between(BufReader::with_capacity(128 << 10, Marked(from)));
        Decompressed { compression, window_bytes_max, state }
    }

    fn read_frames(&mut self, to: &mut [u8]) -> io::Result<usize> {
        loop {
            match std::mem::replace(&mut self.state, State::Failed) {
                State::Between(mut input) => {
                    if !skip_padding(&mut input)? {
                        self.state = State::Between(input);
                        return Ok(0);
                    }
                    self.state = State::Within(Box::new(self.begin(input)?));
                }
                State::Within(mut frame) => match frame.reader().read(to)? {
                    0 => self.state = State::Between(frame.end()?),
                    count => {
                        self.state = State::Within(frame);
                        return Ok(count);
                    }
                },
                State::Failed => return Err(io::Error::other("an earlier read failed")),
            }
        }
    }

    fn begin(&self, input: Input) -> io::Result<Frame> {
        // The decoder needs a little more than its window.
        let memory_kib = u32::try_from((self.window_bytes_max >> 10) + 1024).unwrap_or(u32::MAX);
        Ok(match self.compression {
            Compression::Gzip => Frame::Gzip(flate2::bufread::GzDecoder::new(input)),
            Compression::Xz => Frame::Xz(Box::new(XzReader::new_mem_limit(input, false, memory_kib))),
            Compression::Lzma => Frame::Lzma(Box::new(LzmaReader::new_mem_limit(input, memory_kib, None)?)),
            Compression::Zstd => {
                let mut decoder = zstd::Decoder::with_buffer(input)?.single_frame();
                decoder.window_log_max(self.window_bytes_max.ilog2())?;
                Frame::Zstd(decoder)
            }
            Compression::Bzip2 => Frame::Bzip2(bzip2::bufread::BzDecoder::new(input)),
            Compression::Lz4 => Frame::Lz4(lz4_flex::frame::FrameDecoder::new(input)),
        })
    }
}

impl Read for Decompressed {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        if to.is_empty() {
            return Ok(0);
        }
        self.read_frames(to).map_err(|error| match error.downcast::<InputError>() {
            Ok(InputError(error)) => error,
            Err(error) => {
                let compression = self.compression;
                let text = match error.kind() {
                    io::ErrorKind::UnexpectedEof => format!("its {compression} data is truncated"),
                    _ => format!("its {compression} data is damaged or cannot be decompressed here: {error}"),
                };
                io::Error::new(io::ErrorKind::InvalidData, text)
            }
        })
    }
}

impl Frame {
    fn reader(&mut self) -> &mut dyn Read {
        match self {
            Frame::Gzip(decoder) => decoder,
            Frame::Xz(decoder) => decoder,
            Frame::Lzma(decoder) => decoder,
            Frame::Zstd(decoder) => decoder,
            Frame::Bzip2(decoder) => decoder,
            Frame::Lz4(decoder) => decoder,
        }
    }

    fn end(self) -> io::Result<Input> {
        Ok(match self {
            Frame::Gzip(decoder) => decoder.into_inner(),
            Frame::Xz(decoder) => decoder.into_inner(),
            Frame::Lzma(decoder) => match decoder.into_parts() {
                (input, rest) if rest.iter().all(|byte| *byte == 0) => input,
                _ => return Err(io::Error::other("other data follows it")),
            },
            Frame::Zstd(decoder) => decoder.into_inner(),
            Frame::Bzip2(decoder) => decoder.into_inner(),
            Frame::Lz4(decoder) => decoder.into_inner(),
        })
    }
}

/// Returns whether anything follows the padding.
fn skip_padding(input: &mut Input) -> io::Result<bool> {
    loop {
        let buffer = input.fill_buf()?;
        let (length, zeroes) = (buffer.len(), buffer.iter().take_while(|byte| **byte == 0).count());
        input.consume(zeroes);
        if length == 0 || zeroes < length {
            return Ok(length > 0);
        }
    }
}

/// Marks the input's errors, so that a broken connection is not reported as damaged data.
struct Marked(Reader);

#[derive(Debug, thiserror::Error)]
#[error(transparent)]
struct InputError(io::Error);

impl Read for Marked {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.0.read(to) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                read => return read.map_err(|error| io::Error::other(InputError(error))),
            }
        }
    }
}
