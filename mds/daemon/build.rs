//! Lets the metadata daemon link against system RocksDB libraries that are older than its bindings.

const SOURCE: &str = "src/store/old_rocksdb.c";

fn main() {
    println!("cargo::rerun-if-changed={SOURCE}");
    // The reference is in the `rocksdb` crate, which the linker reads after this archive.
    cc::Build::new().file(SOURCE).link_lib_modifier("+whole-archive").compile("old_rocksdb");
}
