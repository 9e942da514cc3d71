use crate::Bench;
use ashlar_images::Options;

fn bench() -> Option<Bench> {
    let bench = Bench::with(&["tar", "gzip"])?;
    bench.sh(
        "qemu-img convert -f raw -O vmdk -o subformat=streamOptimized disk.raw vm.vmdk
         echo '<Envelope/>' >vm.ovf; echo sums >vm.mf; echo firmware >vm.nvram; echo cd >tools.iso; echo mac >._vm.vmdk",
    );
    Some(bench)
}

#[test]
fn the_only_disk_of_an_archive_is_imported() {
    let Some(bench) = bench() else { return };
    bench.sh(
        "tar --format=ustar -cf vm.ova vm.ovf vm.mf tools.iso ._vm.vmdk vm.vmdk vm.nvram; gzip <vm.ova >packed.ova
         gzip -k vm.vmdk; tar --format=pax -cf inner.ova ./vm.vmdk.gz ./vm.ovf
         qemu-img convert -f raw -O qcow2 disk.raw 6f1c; tar -cf ovirt.ova vm.ovf 6f1c
         tar --format=oldgnu -Sczf gce.tar.gz disk.raw; tar --format=v7 -cf v7.tar disk.raw",
    );
    for name in ["vm.ova", "packed.ova", "inner.ova", "ovirt.ova", "gce.tar.gz", "v7.tar"] {
        bench.assert_is_the_disk(name);
    }
}

#[test]
fn one_disk_is_found_among_other_files() {
    let Some(bench) = bench() else { return };
    bench.write_gpt("disk.raw", 512);
    bench.sh("echo text >README; echo config >vm.vmx; cp disk.raw box.img; cp disk.raw sda; cp disk.raw initrd.img
         qemu-img convert -f raw -O vmdk -o subformat=monolithicFlat disk.raw esx.vmdk
         tar -cf box.tar README initrd.img box.img vm.vmx; tar -cf unnamed.tar README sda
         tar -cf esx.tar vm.vmx esx.vmdk esx-flat.vmdk; mkdir etc; cp README etc; tar -cf system.tar etc box.img");
    for name in ["box.tar", "unnamed.tar", "esx.tar"] {
        bench.assert_is_the_disk(name);
    }
    bench.assert_refused("system.tar", &bench.options(), "not of one disk image");
}

#[test]
fn one_of_several_disks_is_imported_only_by_its_name() {
    let Some(bench) = bench() else { return };
    bench.sh("qemu-img create -f vmdk blank.vmdk 1M; tar -cf two.ova vm.ovf blank.vmdk vm.vmdk");
    let member = |name: &str| Options { member: Some(name.into()), ..bench.options() };
    bench.assert_refused("two.ova", &bench.options(), r#"several disks, ["blank.vmdk", "vm.vmdk"]"#);
    bench.assert_same(bench.file("two.ova"), &member("vm.vmdk"), "disk.raw");
    bench.assert_refused("two.ova", &member("other.vmdk"), "without a file \"other.vmdk\"");
    bench.assert_refused("vm.vmdk", &member("vm.vmdk"), "--member does not apply");
}

#[test]
fn an_archive_that_is_not_one_whole_disk_is_refused() {
    let Some(bench) = bench() else { return };
    bench.sh(
        "cp disk.raw initrd.img; echo root >passwd; tar -cf rootfs.tar initrd.img passwd; tar -cf empty.ova vm.ovf
         ln -s \"$PWD/disk.raw\" link.raw; tar -cf link.ova vm.ovf link.raw
         tar --format=pax -Scf pax.tar disk.raw; tar -cf whole.tar disk.raw; gzip -k whole.tar",
    );
    for (name, cause) in [
        ("rootfs.tar", "files such as \"passwd\""),
        ("empty.ova", "without a disk image"),
        ("link.ova", "without a disk image"),
        ("pax.tar", "sparse member in the PAX format"),
        (&bench.cut("whole.tar", |all| all / 2), "truncated"),
        (&bench.cut("whole.tar.gz", |all| all - 2), "truncated"),
    ] {
        bench.assert_refused(name, &bench.options(), cause);
    }
}
