use crate::{Bench, MIB};
use ashlar_images::{Expect, ImageFormat, Options};

/// File names, and the arguments with which `qemu-img convert` makes them.
const IMAGES: [(&str, &str); 14] = [
    ("plain.qcow2", "-O qcow2"),
    ("v2.qcow2", "-O qcow2 -o compat=0.10"),
    ("zlib.qcow2", "-O qcow2 -c"),
    ("zstd.qcow2", "-O qcow2 -c -o compression_type=zstd"),
    ("extended.qcow2", "-O qcow2 -o extended_l2=on"),
    ("both.qcow2", "-O qcow2 -c -o extended_l2=on,compression_type=zstd,cluster_size=128k"),
    ("sparse.vmdk", "-O vmdk"),
    ("stream.vmdk", "-O vmdk -o subformat=streamOptimized"),
    ("dynamic.vhd", "-O vpc"),
    ("fixed.vhd", "-O vpc -o subformat=fixed,force_size=on"),
    ("dynamic.vhdx", "-O vhdx -o block_size=1M"),
    ("fixed.vhdx", "-O vhdx -o subformat=fixed,block_size=1M"),
    ("dynamic.vdi", "-O vdi"),
    ("static.vdi", "-O vdi -o static=on"),
];

#[test]
fn every_format_is_read_from_a_file_and_from_a_pipe() {
    let Some(bench) = Bench::with(&[]) else { return };
    bench.assert_is_the_disk("disk.raw");
    for (name, arguments) in IMAGES {
        bench.sh(&format!("qemu-img convert -f raw {arguments} disk.raw {name}"));
        bench.assert_is_the_disk(name);
    }
}

#[test]
fn a_truncated_image_is_refused_or_still_has_all_its_data() {
    let Some(bench) = Bench::with(&[]) else { return };
    for (name, arguments) in IMAGES {
        bench.sh(&format!("qemu-img convert -f raw {arguments} disk.raw {name}"));
        let cuts: [fn(usize) -> usize; 5] = [|_| 600, |_| 70_000, |all| all / 2, |all| all * 3 / 4, |all| all - 70_000];
        for (index, keep) in cuts.into_iter().enumerate() {
            let cut = bench.cut(name, keep);
            // The last block of some formats is mostly padding.
            if bench.import(bench.file(&cut), &bench.options()).is_ok() {
                assert!(index >= 3, "cut {index} of {name} was imported");
                bench.sh(&format!("qemu-img compare -f raw -F raw disk.raw result # cut {index} of {name}"));
            }
        }
    }
}

#[test]
fn a_dirty_qcow2_image_is_read() {
    let Some(bench) = Bench::with(&[]) else { return };
    bench.sh("qemu-img convert -f raw -O qcow2 -o lazy_refcounts=on disk.raw dirty.qcow2");
    bench.patch("dirty.qcow2", 79, &[1]);
    bench.assert_is_the_disk("dirty.qcow2");
}

#[test]
fn contents_that_contradict_the_name_or_the_given_format_are_refused() {
    let Some(bench) = Bench::with(&["gzip"]) else { return };
    bench.sh("qemu-img convert -f raw -O qcow2 disk.raw cloud.img; gzip -1 <disk.raw >packed.raw
         for name in a.raw a.vmdk a.ova a.qcow2.gz; do cp cloud.img $name; done
         for name in b.qcow2 b.vhd b.xz b-flat.vmdk; do cp disk.raw $name; done
         cp packed.raw c.xz; cp packed.raw c.qcow2.gz; echo '<html>Not found</html>' >page.qcow2");
    let expect = |expect| Options { expect, ..bench.options() };
    for name in
        ["a.raw", "a.vmdk", "a.ova", "a.qcow2.gz", "b.qcow2", "b.vhd", "b.xz", "c.xz", "c.qcow2.gz", "packed.raw"]
    {
        bench.assert_refused(name, &bench.options(), "but its name says");
        bench.assert_same(bench.file(name), &expect(Expect::Verbatim), name);
    }
    bench.assert_refused("page.qcow2", &bench.options(), "an HTML page");
    bench.assert_is_the_disk("cloud.img");
    bench.assert_is_the_disk("b-flat.vmdk");
    bench.assert_same(bench.file("a.vmdk"), &expect(Expect::Format(ImageFormat::Qcow2)), "disk.raw");
    for given in [Expect::Format(ImageFormat::Raw), Expect::Format(ImageFormat::Vmdk), Expect::Archive] {
        bench.assert_refused("cloud.img", &expect(given), "holds a qcow2 image, but its format is given as");
    }
}

#[test]
fn a_disk_that_is_larger_than_the_volume_is_refused_before_it_is_converted() {
    let Some(bench) = Bench::with(&[]) else { return };
    let options = Options { volume_bytes: Some(8 * MIB), ..bench.options() };
    for format in ["qcow2", "vmdk", "vdi"] {
        bench.sh(&format!("qemu-img create -f {format} large.img 100G"));
        bench.assert_refused("large.img", &options, "has a size of 100GiB; --size is 8MiB");
    }
}
