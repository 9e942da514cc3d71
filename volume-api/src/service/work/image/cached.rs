//! Creates a volume through the image cache (core/image_cache.rs). The cluster gets the volume with the task's last change.
//! Whatever keeps the cache from serving it, the volume gets a download of its own, which retries and reports a bad image to the user.

use super::{CopyError, check_sectors, parts, stored, token};
use crate::core::image::{Asker, Image};
use crate::core::image_cache::{self, Entry, Limits, Status};
use crate::core::task::Task;
use crate::core::{Document, Draft, Fault, State, Volume, report, volume};
use crate::service::tasks::{Held, StepError};
use crate::service::work::snapshot;
use crate::service::{ChangeError, Service};
use ashlar_images::{AtMargin, Before, Source};
use ashlar_types::control::{ControlRequest, Provision};
use ashlar_types::owner::gibibytes;
use ashlar_types::{Name, SectorSize};
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

const POLL: Duration = Duration::from_millis(100);

pub(in crate::service::work) async fn through_cache(
    held: &Held,
    id: &str,
    image: &str,
    asker: &Asker,
) -> Result<(), StepError> {
    let cloned = tokio::select! {
        biased;
        () = held.until_deleted(id) => return give_up(held, id, asker).await,
        cloned = clone(held, id, image, asker) => cloned,
    };
    match cloned {
        Ok(()) => return Ok(()),
        Err(CopyError::Step(error)) => return Err(error),
        Err(reason) => tracing::warn!(volume = id, image, %reason, "creating a volume without the image cache"),
    }
    // The volume may need their space.
    drop_unfinished(held).await?;
    let next = Uuid::new_v4();
    let bypassed = held.change(|draft| {
        draft.delete::<Task>(&held.id);
        volume::bypass_cache(draft, id, image, asker, next)
    });
    let Err(refusal) = bypassed.await? else { return Ok(()) };
    tracing::warn!(volume = id, %refusal, "the cluster refused to create a volume");
    give_up(held, id, asker).await
}

async fn give_up(held: &Held, id: &str, asker: &Asker) -> Result<(), StepError> {
    held.end(|draft| fail_clone(draft, id, asker)).await
}

pub(in crate::service::work) fn fail_clone(draft: &mut Draft<'_>, id: &str, asker: &Asker) {
    if let Some(volume) = draft.state().get::<Volume>(id).filter(|volume| volume.status != volume::Status::Deleting) {
        report::fail_creation(draft, volume, &asker.request);
    }
}

/// I2: deletes what earlier attempts of this task have left.
async fn drop_unfinished(held: &Held) -> Result<(), StepError> {
    let own = Status::Filling { task: held.id.clone() };
    let left = held.read(|state| {
        // A worker that was replaced must leave the entry of its successor alone.
        Task::held(state, &held.id, held.service.instance()).ok()?;
        Some(state.all::<Entry>().filter(|entry| entry.status == own).cloned().collect::<Vec<_>>())
    });
    for entry in left.await?.ok_or(StepError::Lost)? {
        held.service.drop_cached(&entry.volume).await;
    }
    Ok(())
}

/// Ends the task if it succeeds.
async fn clone(held: &Held, id: &str, image: &str, asker: &Asker) -> Result<(), CopyError> {
    drop_unfinished(held).await?;
    let (images, _) = parts(held)?;
    let image = images.glance.show(&token(held, images, asker).await?, image).await?.ok_or(CopyError::NoImage)?;
    let volume = held.service.look(|state| state.get::<Volume>(id).cloned()).ok_or(CopyError::NoVolume)?;
    match stored::clone(held, &volume, &image, asker).await {
        Ok(true) => return Ok(()),
        Ok(false) => {}
        Err(error @ CopyError::Step(_)) => return Err(error),
        Err(reason) => tracing::warn!(volume = id, image = image.id, %reason, "cannot clone the image volume"),
    }
    let wanted = Entry {
        volume: image_cache::volume_name(Uuid::new_v4()),
        image: image.id.clone(),
        fingerprint: image_cache::fingerprint(&image).ok_or(CopyError::Uncached("the image has changed"))?,
        pool: volume.pool.clone(),
        size: image_cache::expected_gib(&image),
        status: Status::Filling { task: held.id.clone() },
        used_at: Service::now(),
        used_by: asker.clone(),
    };
    let entry = match find_or_claim(held, &wanted, images.cache).await? {
        Some(entry) => entry,
        None => Arc::new(fill(held, &wanted, &image, volume.size).await?),
    };
    if entry.size > volume.size {
        return Err(CopyError::Uncached("the cached image is larger than the volume"));
    }
    let next = Uuid::new_v4();
    let cloned = held.change(|draft| {
        let entry = draft.find::<Entry>(entry.id())?;
        draft.put(&Entry { used_at: draft.now(), used_by: asker.clone(), ..entry.clone() });
        draft.delete::<Task>(&held.id);
        volume::clone_image(draft, id, entry.snapshot(), entry.size, &image, next)
    });
    let cloned = cloned.await?;
    // The pool may have room for the volume, but not for both.
    if matches!(cloned, Err(ChangeError::Refused(_))) {
        held.service.drop_cached(&entry.volume).await;
    }
    cloned.map_err(CopyError::Cache)
}

/// Returns a ready entry, and waits for one that another task is filling. `None`: `wanted` is recorded, and this task must fill it.
async fn find_or_claim(held: &Held, wanted: &Entry, limits: Limits) -> Result<Option<Arc<Entry>>, CopyError> {
    let find = |state: &State| image_cache::find(state, wanted).cloned();
    loop {
        match held.read(find).await? {
            Some(entry) if entry.is_ready() && held.service.is_intact(&entry).await.map_err(StepError::again)? => {
                return Ok(Some(entry));
            }
            Some(entry) if entry.is_ready() || entry.status == wanted.status => {
                if !held.service.drop_cached(&entry.volume).await {
                    return Err(CopyError::Uncached("an unusable entry cannot be deleted"));
                }
            }
            Some(entry) => {
                while held.service.look(find).as_ref() == Some(&entry) {
                    tokio::time::sleep(POLL).await;
                }
            }
            None => {
                let claim = held.change(|draft| match find(draft.state()) {
                    Some(_) => Ok(false),
                    None => admit(draft, wanted, limits).map(|()| true),
                });
                if claim.await?.map_err(CopyError::Cache)? {
                    return Ok(None);
                }
            }
        }
    }
}

fn admit(draft: &mut Draft<'_>, entry: &Entry, limits: Limits) -> Result<(), Fault> {
    if image_cache::admit(draft, entry, limits) { Ok(()) } else { Err(Fault::conflict("the cache is full")) }
}

/// Returns the entry when it is ready (I3). `gib_max`, the size of the new volume, bounds what is unpacked.
async fn fill(held: &Held, claimed: &Entry, image: &Image, gib_max: u64) -> Result<Entry, CopyError> {
    let (images, disks) = parts(held)?;
    let _place = images.place().await;
    let input = images.download(&token(held, images, &claimed.used_by).await?, image).await?;
    let source = Source::load(input, images.options(image.format().map_err(CopyError::Format)?, gib_max << 30)).await?;
    check_sectors(&source, SectorSize::default())?;
    let size = gibibytes(source.size()).max(1);
    let created = held.change(|draft| {
        let entry = Entry { size, ..draft.find::<Entry>(claimed.id())?.clone() };
        draft.command(ControlRequest::VolumeCreate {
            name: entry.volume.clone(),
            size: size << 30,
            pool: Name::new(&entry.pool).ok(),
            provision: Provision::Thin,
            wipe_freed: false,
        });
        admit(draft, &entry, images.cache)
    });
    created.await?.map_err(CopyError::Cache)?;
    let disk = disks.open(&claimed.volume.clone().into(), claimed.volume.as_str()).await?;
    let written = ashlar_images::fill(&disk, source, Before::Zeroes, AtMargin::Fail, |_| {}).await;
    let detached = disk.detach().await;
    written?;
    detached.map_err(StepError::again)?;
    freeze(held, claimed).await
}

async fn freeze(held: &Held, entry: &Entry) -> Result<Entry, CopyError> {
    let name = image_cache::snapshot_name();
    snapshot::take(held, &entry.volume, &name).await?.map_err(CopyError::Snapshot)?;
    let is_frozen = snapshot::is_available(held, &entry.volume, &name).await?;
    let status = held.service.frozen_status(entry).await.map_err(StepError::again)?;
    let status = status.filter(|_| is_frozen).ok_or(CopyError::NoVolume)?;
    let ready = held.change(|draft| {
        let entry = Entry { status: status.clone(), used_at: draft.now(), ..draft.find::<Entry>(entry.id())?.clone() };
        draft.put(&entry);
        Ok(entry)
    });
    ready.await?.map_err(CopyError::Cache)
}
