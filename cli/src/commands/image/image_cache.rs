//! `ashlar image-cache`: shows and empties the volume API's cache of Glance images. It needs no running API.

use crate::args::ImageCacheCommand;
use crate::commands::time::utc;
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, Table};
use ashlar_types::control::{ControlError, VolumeInfo};
use ashlar_types::{Name, format_bytes};
use ashlar_volume_api::core::image_cache::{Entry, Status};
use ashlar_volume_api::core::state::key;
use ashlar_volume_api::service::delete_cached_image;
use ashlar_wire_control::records;
use serde::Serialize;

#[derive(Serialize)]
struct CachedJson {
    image: String,
    pool: String,
    size: u64,
    state: &'static str,
    clones: u64,
    used_at: u64,
    volume: Name,
}

#[derive(Serialize)]
struct ClearedJson {
    deleted: Vec<Name>,
}

pub async fn run(control: &Control, command: ImageCacheCommand) -> Result<Output, CliError> {
    let mut cached = list(control, &control.volumes().await?).await?;
    let ImageCacheCommand::Clear { image, pool } = command else { return Ok(show(&cached)) };
    if let Some(pool) = pool {
        if !control.pools().await?.iter().any(|info| info.name == pool) {
            return Err(not_found("pool", pool.to_string()));
        }
        cached.retain(|one| one.pool == pool.as_str());
    }
    if let Some(image) = image {
        cached.retain(|one| one.image.eq_ignore_ascii_case(&image));
        if cached.is_empty() {
            return Err(not_found("cached image", image));
        }
    }
    let (mut deleted, mut failure) = (Vec::new(), None);
    for one in cached {
        match delete_cached_image(control.client(), &one.volume).await {
            Ok(()) => deleted.push(one.volume),
            Err(error) => failure = Some(format!("cannot delete cached image {}: {error}", one.image)),
        }
    }
    let text = format!("{} cached image{} deleted", deleted.len(), if deleted.len() == 1 { "" } else { "s" });
    Ok(Output::new(text, ClearedJson { deleted }).failed(failure))
}

async fn entries(control: &Control) -> Result<Vec<Entry>, CliError> {
    let all = records::all::<Entry>(control.client(), &key::<Entry>("")).await?;
    Ok(all.into_iter().map(|kept| kept.value).collect())
}

/// The most recently used comes first.
async fn list(control: &Control, volumes: &[VolumeInfo]) -> Result<Vec<CachedJson>, CliError> {
    let mut entries = entries(control).await?;
    entries.sort_by_key(|entry| std::cmp::Reverse(entry.used_at));
    let describe = |entry: Entry| {
        let info = volumes.iter().find(|info| info.name == entry.volume);
        CachedJson {
            image: entry.image,
            // The record follows a rename only while an API runs.
            pool: info.map_or(entry.pool, |info| info.pool_name.to_string()),
            size: entry.size << 30,
            state: match entry.status {
                Status::Filling { .. } => "filling",
                Status::Ready { .. } if info.is_some() => "ready",
                Status::Ready { .. } | Status::Evicted => "evicted",
            },
            clones: info.map_or(0, |info| info.clones),
            used_at: entry.used_at.unix(),
            volume: entry.volume,
        }
    };
    Ok(entries.into_iter().map(describe).collect())
}

fn show(cached: &[CachedJson]) -> Output {
    let mut table = Table::new(&["IMAGE", "POOL", "SIZE", "STATE", "CLONES", "LAST USED"]);
    for one in cached {
        let (size, clones) = (format_bytes(one.size), one.clones.to_string());
        table.row([one.image.clone(), one.pool.clone(), size, one.state.to_owned(), clones, utc(one.used_at)]);
    }
    Output::new(table.render(), cached)
}

fn not_found(what: &str, name: String) -> CliError {
    CliError::Control(ControlError::NotFound { what: what.to_owned(), name }.into())
}
