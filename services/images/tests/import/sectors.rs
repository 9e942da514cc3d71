use crate::Bench;
use ashlar_images::{Options, Source};
use ashlar_types::SectorSize;

impl Bench {
    /// Gives a raw disk the fields of a GPT header that an import reads.
    pub fn write_gpt(&self, name: &str, sector_bytes: u64) {
        let sectors = std::fs::metadata(self.path(name)).expect("there").len() / sector_bytes;
        self.patch(name, sector_bytes, b"EFI PART");
        self.patch(name, sector_bytes + 32, &(sectors - 1).to_le_bytes());
    }
}

#[test]
fn a_gpt_at_byte_4096_is_found_in_every_format() {
    let Some(bench) = Bench::with(&["gzip"]) else { return };
    let sector_size = |input, options: &Options| Source::open(input, options).expect("an image").sector_size();
    assert_eq!(sector_size(bench.file("disk.raw"), &bench.options()), None);
    bench.write_gpt("disk.raw", 4096);
    bench.sh("for to in qcow2 vmdk; do qemu-img convert -f raw -O $to disk.raw disk.$to; done; gzip -k disk.raw");
    let sized = Options { volume_bytes: Some(8 << 20), ..bench.options() };
    for name in ["disk.raw", "disk.qcow2", "disk.vmdk", "disk.raw.gz"] {
        assert_eq!(sector_size(bench.file(name), &bench.options()), Some(SectorSize::Bytes4096), "{name}");
        assert_eq!(sector_size(bench.pipe(name), &sized), Some(SectorSize::Bytes4096), "{name}");
    }
}

#[test]
fn a_vhdx_with_4096_byte_sectors_is_refused_with_the_cause() {
    let Some(bench) = Bench::with(&[]) else { return };
    bench.sh("qemu-img create -f vhdx disk.vhdx 16M");
    // The logical and the physical sector size are the last two items of the metadata region.
    let bytes = std::fs::read(bench.path("disk.vhdx")).expect("there");
    let at = bytes.windows(8).rposition(|sizes| sizes == [0, 2, 0, 0, 0, 2, 0, 0]).expect("both sizes");
    bench.patch("disk.vhdx", at as u64, &4096_u32.to_le_bytes());
    bench.assert_refused("disk.vhdx", &bench.options(), "4096-byte logical sectors");
}
