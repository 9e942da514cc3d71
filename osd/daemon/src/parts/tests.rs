use super::*;
use std::os::unix::fs::FileExt;
use tempfile::NamedTempFile;

fn drive(units: u64) -> NamedTempFile {
    let file = NamedTempFile::new().expect("a file");
    file.as_file().set_len(units * UNIT).expect("sparse");
    file
}

fn osd(id: u32) -> (ClusterId, OsdId) {
    (ClusterId(7), OsdId(id))
}

/// Returns the unit at which the new part begins.
fn add(path: &Path, id: u32, units: u64, removed: u32) -> Result<u64, OsdError> {
    allocate(path, (osd(id), Medium::Flash, units * UNIT), |part| part.owner == osd(removed), false)?;
    Ok(find(path, osd(id), Medium::Flash).expect("allocated").at / UNIT)
}

#[test]
fn the_encoding_is_fixed_and_any_damage_is_detected() {
    let part = Part { owner: osd(3), medium: Medium::Flash, at: UNIT, len: 2 * UNIT };
    let table = Table { parts: vec![part] };
    let mut page = table.encode();
    let words = [*b"ASHLdiv1", [7, 0, 0, 0, 0, 0, 0, 0], [0; 8], [3, 0, 0, 0, 2, 0, 0, 0]];
    assert_eq!(page[512..544], words.concat());
    assert_eq!(page[544..560], [0, 0, 16, 0, 0, 0, 0, 0, 0, 0, 32, 0, 0, 0, 0, 0]);
    assert_eq!(Table::decode(&page), Some(table));
    for at in 0..PAGE {
        page[at] ^= 0x80;
        assert_eq!(Table::decode(&page), None, "byte {at}");
        page[at] ^= 0x80;
    }
    assert_eq!(Table::decode(&Table { parts: vec![part, part] }.encode()), None, "the parts overlap");
}

#[test]
fn freed_parts_are_reused_and_the_last_one_leaves_a_blank_drive() {
    let file = drive(11);
    let path = file.path();
    assert_eq!([1, 2].map(|id| add(path, id, 4, 0).expect("room")), [1, 5]);
    assert!(matches!(add(path, 3, 3, 0), Err(OsdError::Failed { .. })));
    assert_eq!(add(path, 3, 1, 1).expect("room"), 1);
    let table = Table::read(path).expect("divided");
    assert_eq!([1, 2, 3, 5, 6].map(|count| table.room(11 * UNIT, count) / UNIT), [3, 2, 1, 1, 0]);
    [2, 3, 3].into_iter().for_each(|id| release_cache(path, osd(id)).expect("released"));
    assert_eq!(Table::read(path), None);
    check(path, false).expect("blank");
}

#[test]
fn a_part_in_use_is_neither_reused_nor_formatted_with_its_drive() {
    let file = drive(9);
    let path = file.path();
    add(path, 1, 4, 0).expect("room");
    let _running = open(path, osd(1), Medium::Flash).expect("unlocked").expect("allocated");
    add(path, 2, 4, 0).expect("the rest of the drive is not locked");
    assert!(matches!(add(path, 3, 4, 1), Err(OsdError::InUse { .. })));
    assert!(matches!(Disk::open(path), Err(OsdError::InUse { .. })));
}

#[test]
fn an_overwritten_table_still_locates_parts_but_allows_no_new_ones() {
    for at in [0, 4096] {
        let file = drive(9);
        add(file.path(), 1, 4, 0).expect("room");
        file.as_file().write_all_at(b"XFSB", at).expect("written");
        assert!(find(file.path(), osd(1), Medium::Flash).is_some());
        assert!(matches!(add(file.path(), 2, 4, 0), Err(OsdError::Occupied { .. })));
    }
}
