//! Images that the usual tools have made are opened, and `qemu-img compare` says whether the disk is the same.

mod archives;
mod compression;
mod diffs;
mod formats;
mod other_files;
mod parts;
mod sectors;

use ashlar_images::{Content, Input, Options, Source, SourceError};
use std::fs::File;
use std::io::{Read, Write};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::Command;

const MIB: u64 = 1 << 20;

/// A directory with `disk.raw`: 5 MiB and two sectors, with data at its start, in its middle and at its very end.
struct Bench(tempfile::TempDir);

impl Bench {
    /// Returns `None`, and prints why, if a program is missing.
    fn with(programs: &[&str]) -> Option<Bench> {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let is_missing = |program: &&&str| !std::env::split_paths(&path).any(|dir| dir.join(program).exists());
        if let Some(program) = programs.iter().chain(&["qemu-img", "prlimit"]).find(is_missing) {
            let test = std::thread::current().name().unwrap_or_default().to_owned();
            let _ = writeln!(std::io::stderr().lock(), "SKIPPED {test}: {program} is missing");
            return None;
        }
        let bench = Bench(tempfile::tempdir().expect("made"));
        let disk = File::create(bench.path("disk.raw")).expect("made");
        let noise: Vec<u8> = (0..200_000_u64).map(|n| ((n * n).wrapping_mul(2_654_435_761) >> 17) as u8).collect();
        for at in [0, 2 * MIB + 4096, 5 * MIB + 1024 - 200_000] {
            disk.write_all_at(&noise, at).expect("written");
        }
        Some(bench)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn sh(&self, script: &str) {
        let output = Command::new("sh").args(["-ec", script]).current_dir(self.0.path()).output().expect("started");
        assert!(output.status.success(), "{script}: {output:?}");
    }

    fn options(&self) -> Options {
        Options::new(self.0.path().to_owned())
    }

    fn file(&self, name: &str) -> Input {
        Input::Path(self.path(name))
    }

    /// The file without its name and length, in the short reads of a slow pipe.
    fn pipe(&self, name: &str) -> Input {
        struct Dribble(File, usize);
        impl Read for Dribble {
            fn read(&mut self, to: &mut [u8]) -> std::io::Result<usize> {
                self.1 = self.1 % 1021 + 1;
                let most = to.len().min(self.1);
                self.0.read(&mut to[..most])
            }
        }
        let from = Box::new(Dribble(File::open(self.path(name)).expect("there"), 0));
        Input::Stream { name: "pipe".into(), from, length: None }
    }

    /// Writes the disk to `result`.
    fn import(&self, input: Input, options: &Options) -> Result<(), SourceError> {
        let source = Source::open(input, options)?;
        let (result, size, mut at) = (File::create(self.path("result")).expect("made"), source.size(), 0);
        result.set_len(size).expect("extended");
        source.read_all(&mut |piece| {
            assert_eq!(piece.offset, at);
            at += piece.length();
            if let Content::Data(data) = piece.content {
                result.write_all_at(&data, piece.offset).expect("written");
            }
            true
        })?;
        assert_eq!(at, size);
        Ok(())
    }

    fn assert_same(&self, input: Input, options: &Options, raw: &str) {
        let name = format!("{input:?}");
        self.import(input, options).unwrap_or_else(|error| panic!("{name}: {error}: {error:?}"));
        let length = |name| std::fs::metadata(self.path(name)).expect("there").len();
        assert!(length("result") >= length(raw), "{name}");
        self.sh(&format!("qemu-img compare -f raw -F raw {raw} result # {name}"));
    }

    /// From a file and from a pipe.
    fn assert_is_the_disk(&self, name: &str) {
        self.assert_same(self.file(name), &self.options(), "disk.raw");
        self.assert_same(self.pipe(name), &self.options(), "disk.raw");
    }

    fn assert_refused(&self, name: &str, options: &Options, cause: &str) {
        let Err(error) = self.import(self.file(name), options) else { panic!("{name} was imported") };
        let source = std::error::Error::source(&error).map(ToString::to_string);
        let text = format!("{error}: {}", source.unwrap_or_default());
        assert!(text.contains(cause), "{name}: {text}");
    }

    /// Copies the first bytes of a file to `cut-NAME`, and returns that name.
    fn cut(&self, name: &str, keep: impl Fn(usize) -> usize) -> String {
        let (bytes, cut) = (std::fs::read(self.path(name)).expect("there"), format!("cut-{name}"));
        std::fs::write(self.path(&cut), &bytes[..keep(bytes.len())]).expect("written");
        cut
    }

    fn patch(&self, name: &str, at: u64, bytes: &[u8]) {
        File::options()
            .write(true)
            .open(self.path(name))
            .and_then(|file| file.write_all_at(bytes, at))
            .expect("patched");
    }
}
