//! A qcow2 image that is written from its beginning to its end: where everything will lie is known before the first byte of data is read, so it can go
//! into a stream, and no machine needs room for the whole of it.
//! Header, reference counts, first-level table, second-level tables, and then the clusters that hold data, in the order of the disk.
//! Q1: each cluster has one reference. Q2: what has no cluster reads as zeroes.

use super::MAGIC;
use crate::{Content, Drain, EXTENTS_BYTES, PIECE_BYTES, Piece, TransferError};
use ashlar_client::Disk;
use ashlar_types::BlockError;
use bytes::Bytes;
use std::collections::BTreeMap;
use tokio::sync::mpsc;

/// QEMU's default.
const CLUSTER: u64 = 64 << 10;
const CLUSTER_BITS: u32 = CLUSTER.ilog2();
/// Entries of 8 bytes in a cluster: of all tables but the reference counts, which have 2.
const ENTRIES: u64 = CLUSTER / 8;
const COUNTS: u64 = CLUSTER / 2;
/// Of an entry that points to a cluster which nothing else points to (Q1).
const COPIED: u64 = 1 << 63;
const HEADER_BYTES: u32 = 104;

/// A bit for each cluster of those second-level tables that there will be. Disks may be far larger than what they hold.
type Clusters = BTreeMap<u64, [u64; (ENTRIES / 64) as usize]>;

fn insert(clusters: &mut Clusters, cluster: u64) {
    let table = clusters.entry(cluster / ENTRIES).or_insert([0; (ENTRIES / 64) as usize]);
    table[(cluster % ENTRIES / 64) as usize] |= 1 << (cluster % 64);
}

/// Where what a disk holds will lie in its image.
#[derive(Debug)]
pub struct Layout {
    /// Of the disk, in bytes.
    size: u64,
    /// Which of the disk's clusters have data.
    data: Clusters,
    /// In clusters of the image.
    counts_table: u64,
    counts: u64,
    l1: u64,
    l2: u64,
    data_clusters: u64,
}

impl Layout {
    /// The disk must not change any more.
    pub async fn of(disk: &Disk) -> Result<Layout, BlockError> {
        let size = disk.size();
        let mut data = Clusters::new();
        let mut at = 0;
        while at < size {
            for extent in disk.extents(at, (size - at).min(EXTENTS_BYTES)).await? {
                if !extent.zero {
                    let clusters = at / CLUSTER..(at + extent.len).div_ceil(CLUSTER);
                    clusters.for_each(|cluster| insert(&mut data, cluster));
                }
                at += extent.len;
            }
        }
        Ok(Layout::new(size, data))
    }

    fn new(size: u64, data: Clusters) -> Layout {
        let data_clusters = data.values().flatten().map(|bits| u64::from(bits.count_ones())).sum();
        let l2 = data.len() as u64;
        let mut layout = Layout { size, data, counts_table: 1, counts: 1, l1: 0, l2, data_clusters };
        layout.l1 = layout.l1_entries().div_ceil(ENTRIES).max(1);
        // Reference counts have references too: more of them may take one more.
        loop {
            let counts = layout.clusters().div_ceil(COUNTS);
            let counts_table = counts.div_ceil(ENTRIES);
            if (counts, counts_table) == (layout.counts, layout.counts_table) {
                return layout;
            }
            (layout.counts, layout.counts_table) = (counts, counts_table);
        }
    }

    /// Of the whole image.
    fn clusters(&self) -> u64 {
        1 + self.counts_table + self.counts + self.l1 + self.l2 + self.data_clusters
    }

    /// Of the whole image.
    pub fn bytes(&self) -> u64 {
        self.clusters() * CLUSTER
    }

    /// One for each second-level table that there may be.
    fn l1_entries(&self) -> u64 {
        self.size.div_ceil(CLUSTER * ENTRIES)
    }

    fn has_data(&self, cluster: u64) -> bool {
        let table = self.data.get(&(cluster / ENTRIES));
        table.is_some_and(|bits| bits[(cluster % ENTRIES / 64) as usize] >> (cluster % 64) & 1 == 1)
    }

    /// Hands out all of the image. The pieces' offsets are the image's.
    pub async fn write(&self, disk: &Disk, image: &mpsc::Sender<Piece>) -> Result<(), TransferError> {
        let mut offset = 0;
        for cluster in self.tables() {
            hand_out(image, &mut offset, Content::Data(cluster)).await?;
        }
        let (sender, pieces) = mpsc::channel::<Piece>(1);
        let (read, passed_on) = tokio::join!(self.read(disk, sender), pass_on(pieces, image, &mut offset));
        passed_on.and(read)?;
        // The disk may end within a cluster.
        match self.bytes() - offset {
            0 => Ok(()),
            rest => hand_out(image, &mut offset, Content::Zero(rest)).await,
        }
    }

    async fn read(&self, disk: &Disk, pieces: mpsc::Sender<Piece>) -> Result<(), TransferError> {
        let mut drain = Drain::new(disk.clone(), pieces, |_| {});
        for (from, len) in self.runs() {
            drain.data(from, len).await?;
        }
        drain.finish().await
    }

    /// Ranges of the disk that have clusters, and how long they are.
    fn runs(&self) -> impl Iterator<Item = (u64, u64)> + '_ {
        let clusters = self.data.keys().flat_map(|table| table * ENTRIES..(table + 1) * ENTRIES);
        let mut clusters = clusters.filter(|cluster| self.has_data(*cluster)).peekable();
        std::iter::from_fn(move || {
            let from = clusters.next()?;
            let mut end = from + 1;
            while (end - from) * CLUSTER < u64::from(PIECE_BYTES) && clusters.next_if_eq(&end).is_some() {
                end += 1;
            }
            Some((from * CLUSTER, (end * CLUSTER).min(self.size) - from * CLUSTER))
        })
    }

    /// Everything before the data, cluster by cluster.
    fn tables(&self) -> impl Iterator<Item = Bytes> + '_ {
        let counts_at = 1 + self.counts_table;
        let l1_at = counts_at + self.counts;
        let l2_at = l1_at + self.l1;
        // Each second-level table and each cluster of data lies behind the one before it.
        let (mut next_table, mut next_data) = (l2_at, l2_at + self.l2);
        let counts_table =
            entries(self.counts_table, move |at| if at < self.counts { (counts_at + at) * CLUSTER } else { 0 });
        let l1 = entries(self.l1, move |at| if self.data.contains_key(&at) { take_next(&mut next_table) } else { 0 });
        let l2 = self.data.keys().map(move |table| {
            cluster(|at| if self.has_data(table * ENTRIES + at) { take_next(&mut next_data) } else { 0 })
        });
        std::iter::once(self.header(l1_at)).chain(counts_table).chain(self.counts()).chain(l1).chain(l2)
    }

    fn header(&self, l1_at: u64) -> Bytes {
        let mut header = Vec::with_capacity(CLUSTER as usize);
        let mut put = |bytes: &[u8]| header.extend_from_slice(bytes);
        put(&MAGIC);
        put(&3u32.to_be_bytes());
        // It stands on no other image.
        put(&[0; 12]);
        put(&CLUSTER_BITS.to_be_bytes());
        put(&self.size.to_be_bytes());
        // Not encrypted.
        put(&[0; 4]);
        put(&u32::try_from(self.l1_entries()).expect("512 MiB each, of 2 EiB at most").to_be_bytes());
        put(&(l1_at * CLUSTER).to_be_bytes());
        put(&CLUSTER.to_be_bytes());
        put(&u32::try_from(self.counts_table).expect("16 TiB each").to_be_bytes());
        // No snapshots, no features.
        put(&[0; 12 + 24]);
        // Reference counts have 1 << 4 bits.
        put(&4u32.to_be_bytes());
        put(&HEADER_BYTES.to_be_bytes());
        header.resize(CLUSTER as usize, 0);
        header.into()
    }

    /// Q1.
    fn counts(&self) -> impl Iterator<Item = Bytes> + '_ {
        (0..self.counts).map(|block| {
            let used = (self.clusters() - block * COUNTS).min(COUNTS) as usize;
            let mut counts = 1u16.to_be_bytes().repeat(used);
            counts.resize(CLUSTER as usize, 0);
            counts.into()
        })
    }
}

async fn hand_out(image: &mpsc::Sender<Piece>, offset: &mut u64, content: Content) -> Result<(), TransferError> {
    let piece = Piece { offset: *offset, content };
    *offset += piece.length();
    image.send(piece).await.map_err(|_| TransferError::Unwanted)
}

/// As they follow each other in the image.
async fn pass_on(
    mut pieces: mpsc::Receiver<Piece>,
    image: &mpsc::Sender<Piece>,
    offset: &mut u64,
) -> Result<(), TransferError> {
    while let Some(piece) = pieces.recv().await {
        hand_out(image, offset, piece.content).await?;
    }
    Ok(())
}

/// The entry of a table for the next cluster.
fn take_next(cluster: &mut u64) -> u64 {
    let entry = (*cluster * CLUSTER) | COPIED;
    *cluster += 1;
    entry
}

/// A cluster of a table.
fn cluster(mut entry: impl FnMut(u64) -> u64) -> Bytes {
    (0..ENTRIES).flat_map(|at| entry(at).to_be_bytes()).collect::<Vec<u8>>().into()
}

/// A table of so many clusters.
fn entries(clusters: u64, mut entry: impl FnMut(u64) -> u64) -> impl Iterator<Item = Bytes> {
    (0..clusters).map(move |number| cluster(|at| entry(number * ENTRIES + at)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cluster_has_its_place_and_its_reference() {
        // 100 GiB: 200 tables, of which the first and the last have data.
        let size = 100 << 30;
        let mut data = Clusters::new();
        [0, 2, size / CLUSTER - 1].into_iter().for_each(|cluster| insert(&mut data, cluster));
        let layout = Layout::new(size, data);
        assert_eq!((layout.l1_entries(), layout.l1, layout.l2, layout.data_clusters), (200, 1, 2, 3));
        assert_eq!(layout.bytes(), (1 + 1 + 1 + 1 + 2 + 3) * CLUSTER);
        let tables: Vec<Bytes> = layout.tables().collect();
        assert!(tables.len() == 6 && tables.iter().all(|table| table.len() as u64 == CLUSTER));
        let entry = |table: usize, at: usize| {
            let bytes = tables[table][at * 8..at * 8 + 8].try_into().expect("eight bytes");
            u64::from_be_bytes(bytes)
        };
        assert_eq!((entry(1, 0), entry(1, 1)), (2 * CLUSTER, 0));
        assert_eq!((entry(3, 0), entry(3, 1), entry(3, 199)), ((4 * CLUSTER) | COPIED, 0, (5 * CLUSTER) | COPIED));
        assert_eq!((entry(4, 0), entry(4, 1), entry(4, 2)), ((6 * CLUSTER) | COPIED, 0, (7 * CLUSTER) | COPIED));
        assert_eq!(entry(5, 8191), (8 * CLUSTER) | COPIED);
        assert_eq!(tables[2].iter().map(|byte| u64::from(*byte)).sum::<u64>(), 9, "one reference for each");
        let last = size - CLUSTER;
        assert_eq!(layout.runs().collect::<Vec<_>>(), [(0, CLUSTER), (2 * CLUSTER, CLUSTER), (last, CLUSTER)]);
    }

    #[test]
    fn references_are_counted_for_the_clusters_of_references_too() {
        for clusters in [0, 1, 32_760, 32_761, 32_762, 32_768, 70_000] {
            let mut data = Clusters::new();
            (0..clusters).for_each(|cluster| insert(&mut data, cluster));
            let layout = Layout::new((clusters + 1) * CLUSTER, data);
            assert!(layout.counts * COUNTS >= layout.clusters(), "{clusters}");
            assert!((layout.counts - 1) * COUNTS < layout.clusters(), "{clusters}");
        }
    }
}
