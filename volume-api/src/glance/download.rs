//! An image on its way here, for whoever reads it in a thread.

use crate::core::image::Image;
use ashlar_http_client::{BodyReader, HttpError};
use data_encoding::HEXLOWER;
use hyper::body::Incoming;
use ring::digest::{Context, SHA256, SHA384, SHA512};
use std::io::{self, Read};
use std::time::Duration;

const STALL_TIMEOUT: Duration = Duration::from_secs(60);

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
    body: BodyReader,
    wanted: u64,
    got: u64,
    /// Its name, what there is of it, and what it should be.
    hash: Option<(&'static str, Context, String)>,
}

impl Download {
    pub fn new(body: Incoming, image: &Image) -> Download {
        let body = BodyReader::spawn(body, STALL_TIMEOUT, interrupted);
        Download { body, wanted: image.size.unwrap_or(0), got: 0, hash: hash_of(image) }
    }

    fn check(&self) -> Result<(), DownloadError> {
        if self.got != self.wanted {
            return Err(DownloadError::Length { wanted: self.wanted, got: self.got });
        }
        // Decompressors read again at the end, and must get the same answer.
        let Some((algorithm, hash, expected)) = &self.hash else { return Ok(()) };
        let is_right = HEXLOWER.encode(hash.clone().finish().as_ref()).eq_ignore_ascii_case(expected);
        if is_right { Ok(()) } else { Err(DownloadError::Hash { algorithm }) }
    }
}

fn interrupted(error: HttpError) -> io::Error {
    let reason = match error {
        HttpError::Timeout(waited) => format!("no data received for {} s", waited.as_secs()),
        error => error.to_string(),
    };
    DownloadError::BrokenOff(reason).into()
}

impl Read for Download {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        let len = self.body.read(to)?;
        if len == 0 && !to.is_empty() {
            self.check()?;
        }
        self.got += len as u64;
        if let Some((_, hash, _)) = &mut self.hash {
            hash.update(&to[..len]);
        }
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
