//! The image service: a Glance, API v2 (docs/openstack/setup.md#images).
//! G1: whoever asks for an image, or for one to be made, does so with his own token; so he gets what he may have, and it is his. No token is kept for what
//! follows in the background: with a Keystone the API's own user does that, who may read and write all images; the built-in identity gives a new token for
//! who has asked.
//! G2: an image is taken for whole only if its length and its hash are what the image service knows of it.
//! G3: any tenant can upload an image. It must have the format that it declares, and no file that it names is ever opened.

mod client;
mod download;
mod upload;

pub use client::{Glance, GlanceError, NewImage};
pub use download::DownloadError;
pub(crate) use upload::Upload;

use crate::core::image::Image;
use crate::core::image_cache::Limits;
use crate::keystone::{self, KeystoneError, KeystoneOptions};
use ashlar_images::{Expect, ImageFormat, Input, Options, SourceError};
use download::Download;
use std::io;
use std::path::PathBuf;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Copied at a time by an instance, each with some tens of MiB in memory. More wait.
const COPIES_MAX: usize = 4;

#[derive(Clone, Debug)]
pub struct GlanceOptions {
    /// `https://HOST:9292`
    pub url: String,
    /// How the API's own user signs in (G1). It needs the role `admin`. `None`: the identity is the built-in one.
    pub user: Option<KeystoneOptions>,
    /// The directory for temporary files of images that are not raw. They have no name, and are gone with the process.
    pub folder: PathBuf,
    pub cache: Limits,
}

#[derive(Debug, thiserror::Error)]
pub enum SetUpError {
    #[error("{0:?} is not a Glance URL such as https://HOST:9292")]
    Url(String),
    #[error("cannot read the system's CA certificates")]
    Roots(#[source] io::Error),
    #[error(transparent)]
    Keystone(#[from] KeystoneError),
}

/// See the header of this file.
#[derive(Debug)]
pub struct Images {
    pub glance: Glance,
    pub(crate) user: Option<keystone::Client>,
    pub(crate) cache: Limits,
    folder: PathBuf,
    places: Semaphore,
}

impl Images {
    pub fn new(options: GlanceOptions) -> Result<Images, SetUpError> {
        let GlanceOptions { url, user, folder, cache } = options;
        let user = user.map(keystone::Client::new).transpose()?;
        Ok(Images { glance: Glance::new(&url)?, user, cache, folder, places: Semaphore::new(COPIES_MAX) })
    }

    /// Held while an image is copied.
    pub(crate) async fn place(&self) -> SemaphorePermit<'_> {
        self.places.acquire().await.expect("it is never closed")
    }

    /// Its content, checked as it is read (G2).
    pub(crate) async fn download(&self, token: &str, image: &Image) -> Result<Input, GlanceError> {
        let from = Box::new(Download::new(self.glance.download(token, &image.id).await?, image));
        Ok(Input::Stream { name: format!("image {}", image.id), from, length: image.size })
    }

    /// G3. `volume_bytes` bounds what is unpacked.
    pub(crate) fn options(&self, format: ImageFormat, volume_bytes: u64) -> Options {
        Options {
            expect: Expect::Format(format),
            volume_bytes: Some(volume_bytes),
            ..Options::new(self.folder.clone())
        }
    }
}

/// Why an image that was on its way didn't arrive, if that is why it can't be read.
pub(crate) fn download_error(error: &SourceError) -> Option<&DownloadError> {
    match error {
        SourceError::Read { source, .. } => source.get_ref()?.downcast_ref(),
        _ => None,
    }
}
