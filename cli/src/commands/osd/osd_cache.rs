//! `ashlar osd cache add|drain|replace`.

use super::disk::describe_cache;
use crate::args::OsdCacheCommand;
use crate::control::Control;
use crate::error::CliError;
use crate::output::Output;
use ashlar_deploy::osd::cache::{self, NewCache, Report};
use ashlar_deploy::place::Place;
use serde::Serialize;
use std::path::PathBuf;

pub async fn run(control: &Control, place: &Place, command: OsdCacheCommand) -> Result<Output, CliError> {
    let replace = matches!(command, OsdCacheCommand::Replace(_));
    let (osd, new) = match command {
        OsdCacheCommand::Drain(osd) => (osd, None),
        OsdCacheCommand::Add(args) | OsdCacheCommand::Replace(args) => {
            (args.restart, Some(NewCache { path: args.cache, bytes: args.cache_size, wipe: args.wipe, replace }))
        }
    };
    let Report { cache, changed, start_command } = cache::set(control.client(), place, osd.id, new, osd.force).await?;
    let state = match (&cache, changed) {
        (Some(cache), true) => format!("now has a cache of {}", describe_cache(cache)),
        (Some(cache), false) => format!("already has a cache of {}", describe_cache(cache)),
        (None, true) => "no longer has a cache, and all its data is on its disk".into(),
        (None, false) => "has no cache".into(),
    };
    let next = start_command.as_ref().map(|command| format!(" Start it with `{command}`.")).unwrap_or_default();
    let (cache, cache_bytes) = cache.unzip();
    let value = CacheJson { osd: osd.id.0, cache, cache_bytes, changed, running: start_command.is_none() };
    Ok(Output::new(format!("{} {state}.{next}", osd.id), value))
}

#[derive(Serialize)]
struct CacheJson {
    osd: u32,
    cache: Option<PathBuf>,
    cache_bytes: Option<u64>,
    changed: bool,
    running: bool,
}
