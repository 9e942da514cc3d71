//! Runs one transfer: fetches pages from the peer and writes them to the replica.

use crate::messages::{self, Reply, Request};
use crate::site::Site;
use crate::space::{self, check_retry};
use crate::task::{Stream, unless_stalled};
use crate::{MirrorError, change, now_ms, random_id};
use ashlar_client::Allowance;
use ashlar_client::Disk;
use ashlar_mirror_core::{Page, Transfer, Write};
use ashlar_types::mirror::{Mirror, MirrorAction, MirrorChange};
use ashlar_types::{BlockError, BootId, Name};
use tokio::task::JoinSet;

/// `unfit` comes from [`Driver::unfit_attempt`](ashlar_mirror_core::Driver::unfit_attempt).
pub(crate) async fn receive(site: &Site, begin: MirrorChange, unfit: Option<(Name, u64)>) -> Result<(), MirrorError> {
    if let Some((volume, written)) = unfit {
        check_retry(site, &volume, written).await?;
    }
    let mirror = change(&site.control, begin).await?.ok_or(MirrorError::UnexpectedReply)?;
    let mut transfer = Transfer::new(&mirror, now_ms()).ok_or(MirrorError::UnexpectedReply)?;
    let result = run(site, &mirror, &mut transfer).await;
    // If the discard fails, the transfer keeps its space, and resumes.
    if matches!(result, Err(MirrorError::Full))
        && change(&site.control, mirror.change(now_ms(), transfer.discard(now_ms()))).await.is_ok()
    {
        return result;
    }
    if result.is_err()
        && let Some(progress) = transfer.progress(now_ms())
    {
        // If this fails too, the next attempt only repeats a second of work.
        let _ = change(&site.control, mirror.change(now_ms(), progress)).await;
    }
    result
}

async fn run(site: &Site, mirror: &Mirror, transfer: &mut Transfer) -> Result<(), MirrorError> {
    let mut pages = fetch(site, &mirror.peer, transfer);
    let mut open: Option<(usize, Disk)> = None;
    let mut writes: JoinSet<Result<u64, MirrorError>> = JoinSet::new();
    let (mut failure, mut allowance) = (None, Allowance::default());
    loop {
        if let Some(report) = transfer.next_report(now_ms()) {
            let is_last = matches!(report, MirrorAction::Commit { .. });
            change(&site.control, mirror.change(now_ms(), report)).await?;
            if is_last {
                return Ok(());
            }
        }
        // The pages that arrived before the link broke still count.
        if let Some(error) = failure.take_if(|_| writes.is_empty()) {
            return Err(error);
        }
        let (page, link_bytes) = tokio::select! {
            biased;
            written = unless_stalled(writes.join_next()), if !writes.is_empty() => {
                let written = written?.expect("a write is in flight");
                transfer.on_written(written.expect("writes end only with this set")?);
                continue;
            }
            next = pages.next(), if transfer.wants_page() && failure.is_none() => {
                match next.and_then(|page| page.ok_or(MirrorError::UnexpectedMessage)) {
                    Ok(page) => page,
                    Err(error) => {
                        failure = Some(error);
                        continue;
                    }
                }
            }
        };
        // `on_page` refuses a page of a member that does not exist.
        if let Some(member) = mirror.members.get(page.start.member as usize)
            && let Err(error) = space::take(&mut allowance, site, &member.name, page.data.len() as u64).await
        {
            failure = Some(error);
            continue;
        }
        for write in transfer.on_page(&page, link_bytes)? {
            let volume = &mirror.members[write.member].name;
            let disk = match open.take().filter(|(member, _)| *member == write.member) {
                Some((_, disk)) => disk,
                None => open_member(site, volume, transfer.worker()).await?,
            };
            open = Some((write.member, disk.clone()));
            writes.spawn(apply(disk, volume.clone(), write));
        }
    }
}

/// Yields each verified page with the length of its message.
fn fetch(site: &Site, peer: &Name, transfer: &Transfer) -> Stream<(Page, u64)> {
    let (links, peer) = (site.links.clone(), peer.clone());
    let (difference, from) = (transfer.difference(), transfer.expected());
    Stream::spawn(1, |pages| async move {
        let mut connection = links.connect(&peer).await?;
        messages::send(&mut connection, &Request::Read { difference, from }).await?;
        while let Reply::Page(message) = messages::next_reply(&mut connection).await? {
            let _ = pages.send((Page::decode(difference, &message)?, message.len() as u64)).await;
        }
        Ok(())
    })
}

async fn open_member(site: &Site, volume: &Name, worker: &str) -> Result<Disk, MirrorError> {
    let name = volume.clone().into();
    let opening = Disk::open_attached(site.cluster().await?, &name, worker, BootId(random_id()));
    Ok(unless_stalled(opening).await??)
}

async fn apply(disk: Disk, volume: Name, write: Write) -> Result<u64, MirrorError> {
    let result = match write.data {
        Some(data) => disk.write(write.offset, data).await,
        None => disk.zero(write.offset, write.len).await,
    };
    result.map(|()| write.page).map_err(|source| match source {
        BlockError::NoSpace => MirrorError::Full,
        source => MirrorError::Write { volume, source },
    })
}
