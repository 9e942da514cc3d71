use crate::{Bench, MIB};
use ashlar_images::Options;

const PROGRAMS: [&str; 6] = ["gzip", "xz", "zstd", "pzstd", "bzip2", "lz4"];
/// Suffixes, and commands that compress standard input.
const COMPRESSORS: [(&str, &str); 8] = [
    ("gz", "gzip -1"),
    ("xz", "xz -0 --block-size=1MiB"),
    ("zst", "zstd"),
    ("zst", "pzstd -1 -p 2 -c"),
    ("bz2", "bzip2 -1"),
    ("lz4", "lz4 -B4 -BD"),
    ("lzma", "xz -0 --format=lzma"),
    ("lz4", "lz4 -l"),
];

#[test]
fn every_compression_is_removed_from_raw_disks_and_from_images() {
    let Some(bench) = Bench::with(&PROGRAMS) else { return };
    bench.sh("qemu-img convert -f raw -O qcow2 disk.raw disk.qcow2");
    let sized = Options { volume_bytes: Some(8 * MIB), ..bench.options() };
    for (suffix, command) in COMPRESSORS {
        for name in ["disk.raw", "disk.qcow2"] {
            bench.sh(&format!("{command} <{name} >{name}.{suffix}"));
            bench.assert_is_the_disk(&format!("{name}.{suffix}"));
            bench.assert_same(bench.file(&format!("{name}.{suffix}")), &sized, "disk.raw");
        }
    }
    bench.sh("qemu-img convert -f raw -O vpc -o subformat=fixed disk.raw azure.vhd; zstd -q azure.vhd");
    bench.assert_is_the_disk("azure.vhd.zst");
    bench.assert_same(bench.file("azure.vhd.zst"), &sized, "disk.raw");
}

#[test]
fn all_frames_are_read_and_only_zeroes_may_follow_them() {
    let Some(bench) = Bench::with(&PROGRAMS) else { return };
    for (suffix, command) in &COMPRESSORS[..6] {
        let name = format!("frames.{suffix}");
        bench.sh(&format!(
            "(head -c 100000 disk.raw | {command}; tail -c +100001 disk.raw | {command}; head -c 1000 /dev/zero) >{name}"
        ));
        bench.assert_is_the_disk(&name);
        bench.sh(&format!("echo 'something else than a frame' >>{name}"));
        bench.assert_refused(&name, &bench.options(), "damaged");
    }
}

#[test]
fn truncated_and_damaged_data_is_refused() {
    let Some(bench) = Bench::with(&PROGRAMS) else { return };
    for (index, (suffix, command)) in COMPRESSORS.into_iter().enumerate() {
        let name = format!("disk.raw.{suffix}");
        bench.sh(&format!("{command} <disk.raw >{name}"));
        for keep in [(|_| 20) as fn(usize) -> usize, |all| all / 2, |all| all - 4, |all| all - 1] {
            bench.assert_refused(&bench.cut(&name, keep), &bench.options(), &format!("cut-{name}: its"));
        }
        // The last two formats have no checksum.
        if index < 6 {
            bench.patch(&name, 5000, b"damage");
            bench.assert_refused(&name, &bench.options(), &format!("{name}: its"));
        }
    }
}

#[test]
fn unpacking_stops_at_the_size_of_the_volume() {
    let Some(bench) = Bench::with(&["zstd", "tar"]) else { return };
    bench.sh("truncate -s 200M zeroes.raw; zstd -1q zeroes.raw; tar --format=gnu -Scf sparse.tar zeroes.raw
         qemu-img create -f qcow2 padded.qcow2 1M; truncate -s 200M padded.qcow2; zstd -1q padded.qcow2
         zstd <disk.raw | zstd | zstd | zstd | zstd >nested; zstd --long=30 <disk.raw >window.zst");
    let options = Options { volume_bytes: Some(MIB), ..bench.options() };
    for name in ["zeroes.raw.zst", "sparse.tar", "padded.qcow2.zst"] {
        bench.assert_refused(name, &options, "holds more than the 1048576 bytes");
    }
    assert!(options.watch.spooled() < 70 * MIB);
    bench.assert_refused("nested", &bench.options(), "too many layers");
    bench.assert_refused("window.zst", &bench.options(), "too much memory");
    bench.assert_same(bench.file("window.zst"), &Options { window_bytes_max: 1 << 31, ..bench.options() }, "disk.raw");
}
