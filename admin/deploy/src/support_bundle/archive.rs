//! Writes the bundle as a compressed tar file, which only its owner can read and which appears only when it is complete.

use super::redact::Redactor;
use ashlar_trust::unix_now;
use flate2::Compression;
use flate2::write::GzEncoder;
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;

#[derive(Debug, Serialize)]
pub struct Manifest {
    version: &'static str,
    created_at: u64,
    pub files: Vec<String>,
    /// The reason for each file that could not be collected.
    pub missing: BTreeMap<String, String>,
}

pub enum Content {
    Text(Vec<u8>),
    Json(Value),
}

pub struct Archive {
    path: PathBuf,
    top_directory: String,
    tar: tar::Builder<GzEncoder<NamedTempFile>>,
    redactor: Redactor,
    manifest: Manifest,
}

impl Archive {
    pub fn create(
        path: &Path,
        top_directory: String,
        version: &'static str,
        redactor: Redactor,
    ) -> io::Result<Archive> {
        let path = std::path::absolute(path)?;
        let directory = path.parent().unwrap_or(&path);
        // tempfile's own message would name the temporary file.
        rustix::fs::access(directory, rustix::fs::Access::WRITE_OK)?;
        let file = NamedTempFile::with_prefix_in(".ashlar-support-", directory)?;
        let manifest = Manifest { version, created_at: unix_now(), files: Vec::new(), missing: BTreeMap::new() };
        let tar = tar::Builder::new(GzEncoder::new(file, Compression::default()));
        Ok(Archive { path, top_directory, tar, redactor, manifest })
    }

    /// Stores a file, or records why it is missing. Fails only if the archive cannot be written.
    pub fn add(&mut self, name: &str, content: io::Result<Content>) -> io::Result<()> {
        let bytes = match content {
            Ok(Content::Text(text)) => self.redactor.bytes(text),
            Ok(Content::Json(value)) => format!("{:#}\n", self.redactor.json(value)).into_bytes(),
            Err(error) => {
                self.manifest.missing.insert(name.to_owned(), self.redactor.text(error.to_string()));
                return Ok(());
            }
        };
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(self.manifest.created_at);
        self.manifest.files.push(name.to_owned());
        self.tar.append_data(&mut header, format!("{}/{name}", self.top_directory), bytes.as_slice())
    }

    /// Returns the manifest and the archive's size.
    pub fn finish(mut self) -> io::Result<(Manifest, u64)> {
        self.add("manifest.json", Ok(Content::Json(serde_json::to_value(&self.manifest)?)))?;
        let file = self.tar.into_inner()?.finish()?;
        file.as_file().sync_all()?;
        Ok((self.manifest, file.persist_noclobber(&self.path)?.metadata()?.len()))
    }
}
