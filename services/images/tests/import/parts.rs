use crate::Bench;
use ashlar_images::{Expect, Input, Options, Source};

#[test]
fn the_first_part_stands_for_the_whole_image() {
    let Some(bench) = Bench::with(&["split", "gzip"]) else { return };
    bench.sh(
        "split -d -a 3 -b 2M disk.raw a.img.; split --numeric-suffixes=1 -a 3 -b 2M disk.raw b.; split -b 2M disk.raw
         qemu-img convert -f raw -O qcow2 disk.raw c.qcow2; gzip <c.qcow2 | split -b 50k - c.qcow2.gz.part-
         split -d -b 50k disk.raw d.; split -d -b 2M --filter='gzip >$FILE.gz' disk.raw e.img.",
    );
    for name in ["a.img.000", "b.001", "xaa", "c.qcow2.gz.part-aa", "d.00", "e.img.00.gz"] {
        bench.assert_same(bench.file(name), &bench.options(), "disk.raw");
    }
    bench.assert_same(bench.file("a.img.000"), &Options { expect: Expect::Verbatim, ..bench.options() }, "disk.raw");
    let alone = Source::open(bench.file("a.img.001"), &Options { joins_parts: false, ..bench.options() });
    assert_eq!(alone.expect("as asked").size(), 2 << 20);
}

#[test]
fn an_incomplete_series_of_parts_is_refused() {
    let Some(bench) = Bench::with(&["split"]) else { return };
    bench.write_gpt("disk.raw", 512);
    bench.sh("for name in all gap end cut late; do split -d -a 3 -b 1M disk.raw $name.; done
         rm gap.002 end.005 late.000 late.001; truncate -s 1k cut.002; cp all.000 f-f001.vmdk; cp all.001 f-f002.vmdk");
    for (name, cause) in [
        ("all.001", "name the first part, all.000"),
        ("gap.000", "the part gap.002 is missing"),
        ("end.000", "a later one is missing"),
        ("cut.000", "the part cut.002 has 1024 bytes"),
        ("late.002", "an earlier part is missing"),
        ("f-f001.vmdk", "one extent of a split VMDK"),
    ] {
        bench.assert_refused(name, &Options { expect: Expect::Verbatim, ..bench.options() }, cause);
    }
    let download = Input::Stream { name: "http://host/all.000".into(), from: Box::new(&[1_u8; 512][..]), length: None };
    let refusal = bench.import(download, &bench.options()).expect_err("one part").to_string();
    assert!(refusal.contains("only local files are joined"), "{refusal}");
    // Whole disks that happen to be numbered.
    bench.sh("cp disk.raw copy.001; cp disk.raw copy.002");
    assert_eq!(Source::open(bench.file("copy.001"), &bench.options()).expect("whole").size(), (5 << 20) + 1024);
}

#[test]
fn parts_with_a_suffix_are_joined_only_if_the_partition_table_needs_them() {
    let Some(bench) = Bench::with(&["split"]) else { return };
    let split = |to: &str| bench.sh(&format!("split -d -b 2M --additional-suffix=.img disk.raw {to}"));
    split("bare.");
    split("data-");
    bench.write_gpt("disk.raw", 512);
    split("dot.");
    split("dash-");
    for name in ["dot.00.img", "dash-00.img"] {
        bench.assert_same(bench.file(name), &bench.options(), "disk.raw");
    }
    bench.assert_refused("dot.01.img", &bench.options(), "name the first part, dot.00.img");
    bench.assert_refused("bare.00.img", &bench.options(), "whether bare.01.img continues it");
    assert_eq!(Source::open(bench.file("data-00.img"), &bench.options()).expect("a disk").size(), 2 << 20);

    let from = Box::new(std::fs::File::open(bench.path("dot.00.img")).expect("there"));
    let download = Input::Stream { name: "http://host/dot.00.img".into(), from, length: Some(2 << 20) };
    let refusal = bench.import(download, &bench.options()).expect_err("one part").to_string();
    assert!(refusal.contains("a later one is missing"), "{refusal}");
}

#[test]
fn the_chunks_of_an_ova_are_joined_or_refused() {
    let Some(bench) = Bench::with(&["split", "tar"]) else { return };
    bench.sh(
        "qemu-img convert -f raw -O vmdk disk.raw vm.vmdk; split -d -a 9 -n 3 vm.vmdk vm.vmdk.; echo '<Envelope/>' >vm.ovf
         tar -cf whole.ova vm.ovf vm.vmdk.*; tar -cf gap.ova vm.ovf vm.vmdk.*0 vm.vmdk.*2
         tar -cf mixed.ova vm.ovf vm.vmdk.*1 vm.vmdk.*0 vm.vmdk.*2; tar -cf short.ova vm.ovf vm.vmdk.*[01]",
    );
    bench.assert_is_the_disk("whole.ova");
    let member = |name: &str| Options { member: Some(name.into()), ..bench.options() };
    for name in ["vm.vmdk", "vm.vmdk.000000000"] {
        bench.assert_same(bench.file("whole.ova"), &member(name), "disk.raw");
    }
    bench.assert_refused("whole.ova", &member("vm.vmdk.000000002"), "split disk");
    bench.assert_refused("gap.ova", &bench.options(), "split disk");
    bench.assert_refused("mixed.ova", &bench.options(), "split disk");
    bench.sh("cp vm.vmdk two.001; cp vm.vmdk two.002; tar -cf two.tar two.001 two.002");
    bench.assert_refused("two.tar", &bench.options(), "numbered disks");
    assert!(bench.import(bench.file("short.ova"), &bench.options()).is_err());
}
