//! Images that name other files. Those files are the test's own.

use crate::Bench;
use ashlar_images::{Options, SourceError};
use rustix::fs::inotify;

#[test]
fn no_file_that_an_image_names_is_opened_without_permission() {
    let Some(bench) = Bench::with(&["tar"]) else { return };
    bench.sh(
        r#"mkdir private; cp disk.raw private/base.raw; qemu-img convert -f raw -O vmdk disk.raw private/base.vmdk
           for option in compression_type=zlib compression_type=zstd extended_l2=on; do
               qemu-img create -f qcow2 -o $option -F raw -b "$PWD/private/base.raw" ${option#*=}.qcow2
           done
           qemu-img create -f qcow2 -o "extended_l2=on,data_file=$PWD/private/data" data.qcow2 1M
           qemu-img create -f vmdk -F vmdk -b "$PWD/private/base.vmdk" child.vmdk
           printf 'version=1\nCID=1\nparentCID=ffffffff\ncreateType="monolithicFlat"\nRW 2048 FLAT "%s" 0\n' \
               "$PWD/private/base.raw" >flat-extent.vmdk
           qemu-img create -f vmdk embedded.vmdk 1M
           echo '<Envelope/>' >vm.ovf; tar -cf extent.ova vm.ovf flat-extent.vmdk; tar -cf child.ova vm.ovf child.vmdk"#,
    );
    let mut descriptor = std::fs::read(bench.path("flat-extent.vmdk")).expect("there");
    descriptor.push(0);
    bench.patch("embedded.vmdk", 12, &[0; 8]);
    bench.patch("embedded.vmdk", 512, &descriptor);
    let opens = inotify::init(inotify::CreateFlags::NONBLOCK).expect("made");
    inotify::add_watch(&opens, bench.path("private"), inotify::WatchFlags::OPEN).expect("watched");
    let was_opened = || rustix::io::read(&opens, &mut [0; 4096]).is_ok();
    let allowed = Options { allows_backing: true, ..bench.options() };
    for (name, cause) in [
        ("zlib.qcow2", "the backing file"),
        ("zstd.qcow2", "the backing file"),
        ("on.qcow2", "the backing file"),
        ("data.qcow2", "uses an external data file"),
        ("child.vmdk", "the backing file"),
        ("flat-extent.vmdk", "VMDK descriptor"),
        ("embedded.vmdk", "no capacity"),
        ("extent.ova", "VMDK descriptor"),
        ("child.ova", "the backing file"),
    ] {
        bench.assert_refused(name, &bench.options(), cause);
        assert!(bench.import(bench.pipe(name), &allowed).is_err(), "{name} as a stream");
        if name.ends_with(".ova") {
            bench.assert_refused(name, &allowed, cause);
        }
        assert!(!was_opened(), "{name}");
    }
    bench.assert_same(bench.file("zstd.qcow2"), &allowed, "disk.raw");
    assert!(was_opened(), "the watch sees what it should");
}

#[test]
fn a_backing_chain_is_read_when_it_is_allowed() {
    let Some(bench) = Bench::with(&["qemu-io"]) else { return };
    bench.sh("mkdir old; qemu-img convert -f raw -O vdi disk.raw old/base.vdi
         qemu-img create -f qcow2 -o extended_l2=on -F vdi -b base.vdi old/middle.qcow2
         qemu-io -f qcow2 -c 'write -P 7 4k 8k' -c 'write -z 2M 64k' old/middle.qcow2
         qemu-img create -f qcow2 -F qcow2 -b old/middle.qcow2 top.qcow2 6M
         qemu-io -f qcow2 -c 'write -P 9 1M 100k' top.qcow2; qemu-img convert -f qcow2 -O raw top.qcow2 expected
         qemu-img create -f qcow2 -u -F qcow2 -b loop.qcow2 looping.qcow2 1M; mv looping.qcow2 loop.qcow2
         qemu-img create -f qcow2 -u -F raw -b null-co:// protocol.qcow2 1M");
    let allowed = Options { allows_backing: true, ..bench.options() };
    bench.assert_same(bench.file("top.qcow2"), &allowed, "expected");
    bench.assert_refused("loop.qcow2", &allowed, "is a loop");
    bench.assert_refused("protocol.qcow2", &allowed, "No such file");
    bench.sh("truncate -s 1500k old/base.vdi");
    bench.assert_refused("top.qcow2", &allowed, "base.vdi is truncated");
}

#[test]
fn the_extents_and_the_parent_of_a_vmdk_are_read_when_that_is_allowed() {
    let Some(bench) = Bench::with(&[]) else { return };
    bench.sh("qemu-img convert -f raw -O vmdk -o subformat=monolithicFlat disk.raw esx.vmdk
         qemu-img convert -f raw -O vmdk -o subformat=twoGbMaxExtentSparse disk.raw split.vmdk
         qemu-img create -f vmdk -F vmdk -b split.vmdk child.vmdk");
    let allowed = Options { allows_backing: true, ..bench.options() };
    for name in ["esx.vmdk", "split.vmdk", "child.vmdk"] {
        bench.assert_same(bench.file(name), &allowed, "disk.raw");
    }
    bench.assert_refused("split-s001.vmdk", &allowed, "one extent of a split VMDK");
    bench.sh("truncate -s 300k esx-flat.vmdk split-s001.vmdk");
    bench.assert_refused("esx.vmdk", &allowed, "esx-flat.vmdk is truncated");
    assert!(matches!(bench.import(bench.file("split.vmdk"), &allowed), Err(SourceError::Qemu { .. })));
}

#[test]
fn a_differencing_vhd_is_not_taken_for_a_whole_disk() {
    let Some(bench) = Bench::with(&[]) else { return };
    bench.sh("qemu-img convert -f raw -O vpc disk.raw child.vhd");
    bench.patch("child.vhd", 63, &[4]);
    bench.assert_refused("child.vhd", &bench.options(), "differencing VHD");
}
