//! Opens what `volume import` names: a file, a device, a pipe, standard input or a URL.

use super::{CopyError, Progress, url};
use crate::args::ImportArgs;
use ashlar_images::{Diffs, Expect, Input, Options, Source};
use std::io::{self, IsTerminal};
use std::path::PathBuf;
use std::time::Duration;

/// `/tmp` is often in memory, and images are large.
const SCRATCH: &str = "/var/tmp";
/// What `zstd --long=31` needs. The user has chosen the file, and the memory is the command's own.
const WINDOW_BYTES_MAX: u64 = 1 << 31;
const TICK: Duration = Duration::from_millis(250);

pub async fn open_source(args: &ImportArgs, diffs: Diffs) -> Result<Source, CopyError> {
    let input = match args.file.to_str() {
        Some("-") if io::stdin().is_terminal() => return Err(CopyError::Terminal),
        // Only its expected length tells a raw stream from one that broke off.
        Some("-") => Input::Stream { name: "standard input".into(), from: Box::new(io::stdin()), length: args.size },
        Some(text) if url::is_url(text) => url::download(text).await?,
        _ => Input::Path(args.file.clone()),
    };
    let scratch = std::env::var_os("TMPDIR").filter(|directory| !directory.is_empty());
    let options = Options {
        expect: args.format.map_or(Expect::ByName, Expect::from),
        diffs,
        volume_bytes: args.volume_bytes(),
        allows_backing: args.allow_backing,
        joins_parts: !args.no_join,
        member: args.member.clone(),
        window_bytes_max: WINDOW_BYTES_MAX,
        ..Options::new(scratch.map_or(SCRATCH.into(), PathBuf::from))
    };
    let (watch, mut progress) = (options.watch.clone(), Progress::new("reading the image".to_owned(), 0));
    let mut load = std::pin::pin!(Source::load(input, options));
    loop {
        match tokio::time::timeout(TICK, &mut load).await {
            Ok(loaded) => return Ok(loaded?),
            Err(_) => progress.set(watch.spooled(), 0),
        }
    }
}
