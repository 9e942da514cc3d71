//! A file or block device that is open for reading at any offset.

use super::SourceError;
use crate::identify::HEAD_BYTES;
use crate::{ImageFormat, Layer};
use std::fs::File;
use std::io::{Seek, SeekFrom};
use std::os::unix::fs::{FileExt, FileTypeExt};
use std::path::{Path, PathBuf};

pub struct Opened {
    /// What messages call it.
    pub path: PathBuf,
    /// Positioned at its start.
    pub file: File,
    /// Bytes, at least one.
    pub length: u64,
    /// Whether `path` leads to this very file, which a temporary file's does not.
    pub is_named: bool,
    /// Where the name of a backing file is looked up. An image from a stream or an archive has none.
    pub directory: Option<PathBuf>,
}

impl Opened {
    pub fn at(path: &Path) -> Result<Opened, SourceError> {
        let failed = |source| SourceError::reading(path, source);
        let kind = std::fs::metadata(path).map_err(failed)?.file_type();
        if !kind.is_file() && !kind.is_block_device() {
            return Err(SourceError::NoFile { path: path.to_owned() });
        }
        let opened = Opened::unnamed(path, File::open(path).map_err(failed)?)?;
        Ok(Opened { is_named: true, directory: path.parent().map(Path::to_owned), ..opened })
    }

    pub fn unnamed(path: &Path, mut file: File) -> Result<Opened, SourceError> {
        let failed = |source| SourceError::reading(path, source);
        // The metadata of a block device has no length.
        let length = file.seek(SeekFrom::End(0)).map_err(failed)?;
        file.rewind().map_err(failed)?;
        if length == 0 {
            return Err(SourceError::Empty { path: path.to_owned() });
        }
        Ok(Opened { path: path.to_owned(), file, length, is_named: false, directory: None })
    }

    pub fn layer(&self) -> Result<Layer, SourceError> {
        Ok(match Layer::of(&self.head()?) {
            Layer::Image(ImageFormat::Raw) => Layer::of_footer(&self.tail()?),
            layer => layer,
        })
    }

    pub fn head(&self) -> Result<Vec<u8>, SourceError> {
        self.read(0, HEAD_BYTES as u64)
    }

    pub fn tail(&self) -> Result<Vec<u8>, SourceError> {
        self.read(self.length.saturating_sub(512), 512)
    }

    /// Returns fewer than `most` bytes only at the end of the file, within which `at` must lie.
    pub fn read(&self, at: u64, most: u64) -> Result<Vec<u8>, SourceError> {
        let mut bytes = vec![0; usize::try_from(most.min(self.length - at)).expect("a few sectors")];
        self.file.read_exact_at(&mut bytes, at).map_err(|source| SourceError::reading(&self.path, source))?;
        Ok(bytes)
    }

    pub fn must_reach(&self, end: u64) -> Result<(), SourceError> {
        if end <= self.length {
            return Ok(());
        }
        let detail = format!("its data extends to byte {end}, but the file ends at byte {}", self.length);
        Err(SourceError::Truncated { path: self.path.clone(), detail })
    }
}
