//! What backups of compressed slices cost, and that each stays complete, in plain and in encrypted repositories.

use super::encryption::files;
use super::{Store, VOLUME, commit, disk, id};
use ashlar_backup::manifest::{Hash, PIECE_BYTES};
use ashlar_backup::{Checked, TransferError};
use ashlar_client::Disk;
use std::fs;
use std::path::PathBuf;

const BLOCK: usize = 4096;

async fn both_kinds() -> [Store; 2] {
    [Store::new(), Store::encrypted().await]
}

/// A disk, and what it should hold.
struct Volume {
    disk: Disk,
    data: Vec<u8>,
    noise: blake3::OutputReader,
}

impl Volume {
    async fn incompressible(len: usize) -> Volume {
        let noise = blake3::Hasher::new().finalize_xof();
        let mut volume = Volume { disk: disk(len as u64), data: vec![0; len], noise };
        volume.scramble(0, len).await;
        volume
    }

    async fn write(&mut self, offset: usize, data: &[u8]) {
        self.data[offset..][..data.len()].copy_from_slice(data);
        for (part, offset) in data.chunks(1 << 20).zip((offset..).step_by(1 << 20)) {
            self.disk.write(offset as u64, part.to_vec().into()).await.unwrap();
        }
    }

    async fn scramble(&mut self, offset: usize, len: usize) {
        let mut data = vec![0; len];
        self.noise.fill(&mut data);
        self.write(offset, &data).await;
    }

    async fn scramble_blocks(&mut self, count: usize) {
        for _ in 0..count {
            let mut draw = [0; 2];
            self.noise.fill(&mut draw);
            self.scramble(usize::from(u16::from_le_bytes(draw)) % (self.data.len() / BLOCK) * BLOCK, BLOCK).await;
        }
    }
}

impl Store {
    fn bytes(&self) -> usize {
        files(self.root()).values().map(Vec::len).sum()
    }

    /// Returns by how many bytes the repository has grown.
    async fn cost(&self, name: &str, volume: &Volume) -> usize {
        let before = self.bytes();
        self.back_up(name, &volume.disk).await;
        self.bytes() - before
    }

    async fn assert_restores(&self, name: &str, expected: &[u8]) {
        let target = disk(expected.len() as u64);
        self.restore(name, &target).await.unwrap();
        for (part, offset) in expected.chunks(1 << 20).zip((0..).step_by(1 << 20)) {
            assert!(target.read(offset, part.len() as u32).await.unwrap() == part, "{name} at {offset}");
        }
    }

    /// The files that a restore reads for the backup's pieces.
    async fn needs(&self, name: &str) -> Vec<PathBuf> {
        let root = self.repository.record(VOLUME, &id(name)).await.unwrap().root;
        let manifest = self.repository.manifest(VOLUME, root).await.unwrap();
        let pieces = self.repository.page(VOLUME, &manifest, 0).await.unwrap();
        let suffix = if self.repository.is_encrypted() { ".encrypted" } else { "" };
        let path = |name: Hash| self.root().join(format!("{VOLUME}{suffix}/0/{name}"));
        pieces.iter().flat_map(|piece| piece.names()).map(path).collect()
    }

    async fn restore_bytes(&self, name: &str) -> u64 {
        self.needs(name).await.iter().map(|path| path.metadata().unwrap().len()).sum()
    }

    async fn damaged(&self) -> Vec<String> {
        let (backups, mut damaged) = (self.repository.catalog("").await.unwrap().backups, Vec::new());
        let note = |checked| {
            if let Checked::Wrong(wrong) = checked {
                damaged.extend(wrong.backups);
            }
        };
        self.repository.verify(VOLUME, &backups, note).await;
        damaged
    }
}

#[tokio::test]
async fn noise_costs_its_size_and_a_block_in_each_piece_costs_at_most_three_blocks() {
    const PIECES: usize = 4;
    for store in both_kinds().await {
        let mut volume = Volume::incompressible(PIECES * PIECE_BYTES).await;
        let (full, before) = (store.cost("full", &volume).await, volume.data.clone());
        assert!(full * 100 <= before.len() * 101, "{full}");
        for piece in 0..PIECES {
            volume.scramble(piece * (PIECE_BYTES + 5 * BLOCK), BLOCK).await;
        }
        let changed = store.cost("changed", &volume).await;
        assert!(changed <= 3 * PIECES * BLOCK, "{changed}");
        store.assert_restores("full", &before).await;
        store.assert_restores("changed", &volume.data).await;
    }
}

#[tokio::test]
async fn text_is_compressed() {
    let text = String::from_iter((0..100_000).map(|line| format!("row {line:011}\n")));
    for store in both_kinds().await {
        let mut volume = Volume::incompressible(text.len()).await;
        volume.write(0, text.as_bytes()).await;
        assert!(store.cost("text", &volume).await * 4 < text.len());
        store.assert_restores("text", text.as_bytes()).await;
    }
}

#[tokio::test]
async fn no_backup_of_a_hundred_restores_with_more_than_twice_the_bytes_of_the_first() {
    for store in both_kinds().await {
        let mut volume = Volume::incompressible(1 << 20).await;
        store.back_up("0", &volume.disk).await;
        let first = store.restore_bytes("0").await;
        for day in (1..=100).map(|day| day.to_string()) {
            volume.scramble_blocks(5).await;
            store.back_up(&day, &volume.disk).await;
            let bytes = store.restore_bytes(&day).await;
            assert!(bytes <= 2 * first, "day {day}: {bytes} for {first}");
        }
        store.assert_restores("100", &volume.data).await;
    }
}

#[tokio::test]
async fn deleting_in_any_order_frees_space_and_leaves_the_others_whole() {
    for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
        for store in both_kinds().await {
            let (mut volume, empty, mut kept) = (Volume::incompressible(1 << 20).await, store.bytes(), Vec::new());
            for day in 0..3 {
                volume.scramble(0, 16 * BLOCK).await;
                volume.write((100 + 10 * day) * BLOCK, &[0; 4 * BLOCK]).await;
                store.back_up(&day.to_string(), &volume.disk).await;
                kept.push((day.to_string(), volume.data.clone()));
            }
            for name in order.map(|day: usize| day.to_string()) {
                let (before, own) = (store.bytes(), store.needs(&name).await);
                let freed = store.delete(&name).await;
                assert!(!freed.is_deferred && freed.bytes > 0 && store.bytes() + (freed.bytes as usize) < before);
                kept.retain(|(other, _)| *other != name);
                let mut needed = Vec::new();
                for (other, data) in &kept {
                    store.assert_restores(other, data).await;
                    needed.extend(store.needs(other).await);
                }
                assert!(own.iter().all(|path| path.exists() == needed.contains(path)), "{order:?}: {name}");
            }
            assert_eq!(store.bytes(), empty, "{order:?}");
        }
    }
}

#[tokio::test]
async fn a_missing_or_damaged_object_fails_only_the_backups_that_need_it_and_no_later_one() {
    // The last byte belongs to a frame, which only a backup that rewrites everything replaces.
    for (damage, needs_rewrite) in [("missing", false), ("cut", false), ("index", false), ("frame", true)] {
        for store in both_kinds().await {
            let mut volume = Volume::incompressible(1 << 20).await;
            store.back_up("first", &volume.disk).await;
            let first = volume.data.clone();
            volume.scramble(0, BLOCK).await;
            store.back_up("second", &volume.disk).await;
            let patch = store.needs("second").await.remove(1);
            let mut content = fs::read(&patch).unwrap();
            match damage {
                "index" => content[20] ^= 1,
                "frame" => *content.last_mut().unwrap() ^= 1,
                _ => content.truncate(100),
            }
            if damage == "missing" { fs::remove_file(&patch) } else { fs::write(&patch, content) }.unwrap();

            let result = store.restore("second", &disk(1 << 20)).await;
            assert!(
                matches!(&result, Err(TransferError::Repository(error)) if error.is_damage()),
                "{damage}: {result:?}"
            );
            assert_eq!(store.damaged().await, [id("second")], "{damage}");
            store.assert_restores("first", &first).await;
            volume.scramble(50 * BLOCK, BLOCK).await;
            commit("third", store.upload("third", &volume.disk, needs_rewrite).await).await.unwrap();
            store.assert_restores("third", &volume.data).await;
        }
    }
}

#[tokio::test]
async fn a_repository_of_whole_pieces_is_extended_and_shares_its_unchanged_pieces() {
    let (store, mut volume) = (Store::new(), Volume::incompressible(PIECE_BYTES + (1 << 20)).await);
    let before = volume.data.clone();
    store.put_whole("old", &before);
    volume.scramble(PIECE_BYTES, BLOCK).await;
    assert!(store.cost("new", &volume).await < 2 << 20);
    assert_eq!(store.needs("new").await[0], store.needs("old").await[0]);
    volume.scramble(PIECE_BYTES, BLOCK).await;
    assert!(store.cost("newer", &volume).await <= 3 * BLOCK);
    store.assert_restores("old", &before).await;
    assert!(store.delete("old").await.bytes > 1 << 20);
    store.delete("new").await;
    store.assert_restores("newer", &volume.data).await;
}
