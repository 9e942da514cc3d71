//! An image on its way here, for whoever reads it in a thread.

use crate::core::image::Image;
use crate::core::metadata::hex;
use bytes::{Buf, Bytes};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use ring::digest::{Context, SHA256, SHA384, SHA512};
use std::io::{self, Read};
use std::time::Duration;
use tokio::sync::mpsc;

/// Without a byte.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// Frames that wait to be read, of some KiB each.
const FRAMES: usize = 16;

/// It comes out of [`Read`] within an [`io::Error`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DownloadError {
    /// Another try may bring all of it.
    #[error("the download from the image service was interrupted: {0}")]
    BrokenOff(String),
    #[error("the image has {got} bytes, but the image service reports {wanted}")]
    Length { wanted: u64, got: u64 },
    #[error("the image's {algorithm} hash does not match the one that the image service reports")]
    Hash { algorithm: &'static str },
}

impl From<DownloadError> for io::Error {
    fn from(error: DownloadError) -> io::Error {
        io::Error::other(error)
    }
}

/// See the header of this file. Its end is reached only when everything has come and is right.
pub struct Download {
    frames: mpsc::Receiver<Result<Bytes, DownloadError>>,
    frame: Bytes,
    wanted: u64,
    got: u64,
    /// Its name, what there is of it, and what it should be.
    hash: Option<(&'static str, Context, String)>,
}

impl Download {
    pub fn new(body: Incoming, image: &Image) -> Download {
        let (sender, frames) = mpsc::channel(FRAMES);
        tokio::spawn(receive(body, sender));
        Download { frames, frame: Bytes::new(), wanted: image.size.unwrap_or(0), got: 0, hash: hash_of(image) }
    }

    fn check(&self) -> Result<(), DownloadError> {
        if self.got != self.wanted {
            return Err(DownloadError::Length { wanted: self.wanted, got: self.got });
        }
        // Decompressors read again at the end, and must get the same answer.
        let Some((algorithm, hash, expected)) = &self.hash else { return Ok(()) };
        let is_right = hex(hash.clone().finish().as_ref()).eq_ignore_ascii_case(expected);
        if is_right { Ok(()) } else { Err(DownloadError::Hash { algorithm }) }
    }
}

/// Ends with the image, or when nobody reads it any more.
async fn receive(mut body: Incoming, frames: mpsc::Sender<Result<Bytes, DownloadError>>) {
    loop {
        let frame = match tokio::time::timeout(SILENCE_MAX, body.frame()).await {
            Ok(None) => return,
            Ok(Some(Ok(frame))) => Ok(frame.into_data().unwrap_or_default()),
            Ok(Some(Err(error))) => Err(DownloadError::BrokenOff(error.to_string())),
            Err(_) => Err(DownloadError::BrokenOff(format!("no data received for {} s", SILENCE_MAX.as_secs()))),
        };
        let is_last = frame.is_err();
        if frames.send(frame).await.is_err() || is_last {
            return;
        }
    }
}

impl Read for Download {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        while self.frame.is_empty() {
            match self.frames.blocking_recv() {
                None => return self.check().map(|()| 0).map_err(Into::into),
                Some(frame) => self.frame = frame?,
            }
            self.got += self.frame.len() as u64;
            if let Some((_, hash, _)) = &mut self.hash {
                hash.update(&self.frame);
            }
        }
        let len = to.len().min(self.frame.len());
        self.frame.copy_to_slice(&mut to[..len]);
        Ok(len)
    }
}

/// What Glance has computed of the image, and this. Images from before 2018 have none, nor do those that only name where their data lie.
fn hash_of(image: &Image) -> Option<(&'static str, Context, String)> {
    let (name, algorithm) = match image.os_hash_algo.as_deref()? {
        "sha512" => ("SHA-512", &SHA512),
        "sha384" => ("SHA-384", &SHA384),
        "sha256" => ("SHA-256", &SHA256),
        _ => return None,
    };
    Some((name, Context::new(algorithm), image.os_hash_value.clone()?))
}
