//! Compares a point in both clusters. Each side reads its own copy, and only hashes travel.

use crate::messages::{self, Reply, Request};
use crate::pages::Pages;
use crate::site::Site;
use crate::task::{Stream, unless_stalled};
use crate::{MirrorError, list, peer_side};
use ashlar_mirror_core::{DIGEST_RANGE_BYTES, Difference, Digester, RangeDigest};
use ashlar_types::Name;
use ashlar_types::mirror::{Cursor, Mirror, MirrorQuery, Point, PointId};
use ashlar_wire_control::{ControlClient, if_found};
use std::time::Duration;

const HOLD: Duration = Duration::from_secs(60);
const HOLD_RENEWAL: Duration = Duration::from_secs(15);
const DIGESTS_AHEAD: usize = 4096;
/// The faster side runs ahead in memory (14 MiB for each TiB), since a connection that is not read would time out.
const PEER_DIGESTS_AHEAD: usize = 1 << 24;
const MISMATCHES_LISTED: usize = 1000;
/// A busy mirror can replace its point before both sides hold it.
const ATTEMPTS: usize = 5;
const RETRY_PAUSE: Duration = Duration::from_millis(700);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verification {
    pub point: Point,
    /// The bytes of this side's blocks that are not zero.
    pub data_bytes: u64,
    /// The total length of the ranges that differ.
    pub differing_bytes: u64,
    /// The first 1,000 of those ranges.
    pub mismatches: Vec<Mismatch>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mismatch {
    pub volume: Name,
    pub offset: u64,
    pub len: u64,
}

/// Compares the newest point that both sides have. `progress` gets the position and the total size, in bytes.
pub async fn verify(
    control: &ControlClient,
    mirror: &Mirror,
    mut progress: impl FnMut(u64, u64),
) -> Result<Verification, MirrorError> {
    let site = Site::new(control.clone());
    for _ in 0..ATTEMPTS {
        let query = MirrorQuery { id: Some(mirror.id), ..MirrorQuery::default() };
        let mirror = list(control, query).await?.mirrors.pop().ok_or(MirrorError::Gone)?;
        // The stored view of the peer can be a round behind.
        let other = peer_side(control, &mirror).await?;
        let common = other.and_then(|other| mirror.points.iter().rfind(|point| other.point(point.id).is_some()));
        let Some(point) = common else {
            if mirror.common_point().is_some() {
                tokio::time::sleep(RETRY_PAUSE).await;
                continue;
            }
            return Err(MirrorError::NoCommonPoint(mirror.name));
        };
        let sides = (digests(site.clone(), mirror.clone(), point.id), peer_digests(&site, &mirror, point.id));
        let volumes: Vec<Name> = mirror.members.iter().map(|member| member.name.clone()).collect();
        match compare(&volumes, point, sides, &mut progress).await {
            Err(MirrorError::Gone) => tokio::time::sleep(RETRY_PAUSE).await,
            result => return result,
        }
    }
    Err(MirrorError::Gone)
}

async fn compare(
    volumes: &[Name],
    point: &Point,
    (mut own, mut peer): (Stream<RangeDigest>, Stream<RangeDigest>),
    progress: &mut impl FnMut(u64, u64),
) -> Result<Verification, MirrorError> {
    let mut result = Verification { point: point.clone(), data_bytes: 0, differing_bytes: 0, mismatches: Vec::new() };
    let (mut next_own, mut next_peer) = tokio::try_join!(own.next(), peer.next())?;
    while let Some(start) = next_own.iter().chain(&next_peer).map(|digest| digest.start).min() {
        let (member, offset) = (start.member as usize, start.offset);
        let size = point.sizes.get(member).filter(|size| offset < **size).ok_or(MirrorError::UnexpectedMessage)?;
        let len = DIGEST_RANGE_BYTES.min(size - offset);
        if next_own != next_peer {
            result.differing_bytes += len;
            if result.mismatches.len() < MISMATCHES_LISTED {
                result.mismatches.push(Mismatch { volume: volumes[member].clone(), offset, len });
            }
        }
        progress(point.sizes[..member].iter().sum::<u64>() + offset + len, point.sizes.iter().sum());
        if let Some(digest) = next_own.filter(|digest| digest.start == start) {
            result.data_bytes += digest.data_bytes;
            next_own = own.next().await?;
        }
        if next_peer.is_some_and(|digest| digest.start == start) {
            next_peer = peer.next().await?;
        }
    }
    Ok(result)
}

/// Hashes this side's copy of a point, and keeps the mirror from deleting it meanwhile.
pub(crate) fn digests(site: Site, mirror: Mirror, point: PointId) -> Stream<RangeDigest> {
    Stream::spawn(DIGESTS_AHEAD, |digests| async move {
        hold(&site, &mirror, point).await?;
        let renew = async {
            loop {
                tokio::time::sleep(HOLD_RENEWAL).await;
                // Reading fails by itself if the point is lost.
                let _ = hold(&site, &mirror, point).await;
            }
        };
        let hash = async {
            wait_until_created(&site, &mirror, point).await?;
            let all = Difference { mirror: mirror.id, base: None, point };
            let mut pages = Pages::read(&site, &mirror, all, Cursor::default(), |page, _| page)?;
            let mut digester = Digester::default();
            while let Some(page) = pages.next().await? {
                for digest in digester.on_page(&page) {
                    let _ = digests.send(digest).await;
                }
            }
            Ok(())
        };
        tokio::select! {
            result = hash => result,
            never = renew => never,
        }
    })
}

async fn hold(site: &Site, mirror: &Mirror, point: PointId) -> Result<(), MirrorError> {
    if_found(ashlar_ops::point::hold(&site.control, mirror.id, point, HOLD).await)?.ok_or(MirrorError::Gone)
}

/// A point that has just arrived cannot be read until its barrier has passed.
async fn wait_until_created(site: &Site, mirror: &Mirror, point: PointId) -> Result<(), MirrorError> {
    let query = MirrorQuery { id: Some(mirror.id), ..MirrorQuery::default() };
    let is_newest = mirror.newest().is_some_and(|newest| newest.id == point);
    let created = async {
        while is_newest && !list(&site.control, query.clone()).await?.creating.is_empty() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Ok(())
    };
    unless_stalled(created).await?
}

fn peer_digests(site: &Site, mirror: &Mirror, point: PointId) -> Stream<RangeDigest> {
    let (links, peer, request) =
        (site.links.clone(), mirror.peer.clone(), Request::Digest { mirror: mirror.id, point });
    Stream::spawn(PEER_DIGESTS_AHEAD, |digests| async move {
        let mut connection = links.connect(&peer).await?;
        messages::send(&mut connection, &request).await?;
        loop {
            let _ = match messages::next_reply(&mut connection).await? {
                Reply::Digest(digest) => digests.send(digest).await,
                Reply::End => return Ok(()),
                _ => return Err(MirrorError::UnexpectedMessage),
            };
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const RANGE: u64 = DIGEST_RANGE_BYTES;

    fn side(ranges: &'static [(u32, u64, u8)]) -> Stream<RangeDigest> {
        Stream::spawn(1, |digests| async move {
            for &(member, index, contents) in ranges {
                let start = Cursor { member, offset: index * RANGE };
                digests.send(RangeDigest { start, data_bytes: 512, hash: [contents; 32] }).await.unwrap();
            }
            Ok(())
        })
    }

    #[tokio::test]
    async fn other_contents_and_data_on_only_one_side_are_mismatches() {
        let volumes = ["a", "b"].map(|name| Name::new(name).unwrap());
        let point = Point { id: PointId(1), taken_at: 0, sizes: vec![4 * RANGE, RANGE + 512] };
        let own = side(&[(0, 0, 1), (0, 1, 2), (0, 2, 3), (1, 0, 4)]);
        let peer = side(&[(0, 0, 1), (0, 2, 9), (1, 0, 4), (1, 1, 5)]);
        let result = compare(&volumes, &point, (own, peer), &mut |_, _| {}).await.unwrap();
        let found: Vec<_> = result.mismatches.iter().map(|m| (m.volume.as_str(), m.offset, m.len)).collect();
        assert_eq!(found, [("a", RANGE, RANGE), ("a", 2 * RANGE, RANGE), ("b", RANGE, 512)]);
        assert_eq!((result.data_bytes, result.differing_bytes), (2048, 2 * RANGE + 512));
    }
}
