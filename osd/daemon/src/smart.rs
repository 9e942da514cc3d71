//! A drive's SMART self-assessment and wear, from `smartctl`. A result belongs to a serial number, because the kernel
//! gives the name of a removed disk to the next one.

use serde_json::Value;
use std::collections::BTreeSet;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};
use tokio::sync::watch;

const PERIOD: Duration = Duration::from_secs(600);
/// `smartctl` needs capabilities that a packaged OSD lacks, so `ashlar-smart.timer` saves its output here.
const SAVED_DIRECTORY: &str = "/run/ashlar-smart";
const SAVED_AGE_MAX: Duration = Duration::from_secs(3 * 60 * 60);

/// A block device that this process holds open.
struct Device {
    path: PathBuf,
    /// Empty if the system knows none. Behind a USB bridge, the bridge and the disk can each have one.
    serials: BTreeSet<String>,
    /// From then on, no other disk can get its name.
    opened: SystemTime,
}

#[derive(Debug, PartialEq, Eq)]
struct Assessment {
    serial: Option<String>,
    passed: bool,
    wear_percent: Option<u8>,
}

/// The latest assessment of a drive.
pub(crate) struct Smart(watch::Receiver<Option<Assessment>>);

impl Smart {
    pub(crate) fn passed(&self) -> Option<bool> {
        self.0.borrow().as_ref().map(|result| result.passed)
    }

    pub(crate) fn wear_percent(&self) -> Option<u8> {
        self.0.borrow().as_ref()?.wear_percent
    }
}

/// Follows whether the disk passes. There is no result for a file, a disk without SMART, or a host without `smartctl`.
/// The caller must hold the disk open.
///
/// The checks have their own thread, because `smartctl` can hang on a failing disk.
pub(crate) fn watch(disk: &Path) -> Smart {
    let (sender, receiver) = watch::channel(None);
    if let Ok(found) = disk.metadata()
        && found.file_type().is_block_device()
        && let Ok(path) = disk.canonicalize()
    {
        let number = format!("{}:{}", rustix::fs::major(found.rdev()), rustix::fs::minor(found.rdev()));
        let opened = SystemTime::now();
        let started = std::thread::Builder::new().name("smart".into()).spawn(move || {
            let udev = format!("/run/udev/data/b{number}");
            let serials = serials(&Path::new("/sys/dev/block").join(&number), Path::new(&udev));
            let device = Device { path, serials, opened };
            while sender.send(check(&device)).is_ok() {
                std::thread::sleep(PERIOD);
            }
        });
        if let Err(error) = started {
            tracing::warn!(%error, "cannot start the thread for SMART checks");
        }
    }
    Smart(receiver)
}

fn check(device: &Device) -> Option<Assessment> {
    let result = query(&device.path).or_else(|| read_saved(Path::new(SAVED_DIRECTORY), device))?;
    if !result.passed {
        let serial = result.serial.as_deref().unwrap_or("unknown");
        tracing::warn!(disk = %device.path.display(), serial, "the disk fails its SMART self-assessment");
    }
    Some(result)
}

/// Reads the serial numbers from a device's directory in sysfs and from its record in udev's database.
pub(crate) fn serials(sys: &Path, udev: &Path) -> BTreeSet<String> {
    let whole = if sys.join("partition").exists() { sys.join("..") } else { sys.to_owned() };
    // NVMe, virtio, and SCSI or SATA, whose page of vital product data has a header.
    let of_kernel =
        [("device/serial", 0), ("serial", 0), ("device/vpd_pg80", 4)].map(|(file, header): (&str, usize)| {
            let bytes = std::fs::read(whole.join(file)).unwrap_or_default();
            String::from_utf8_lossy(bytes.get(header..).unwrap_or_default()).into_owned()
        });
    let record = std::fs::read_to_string(udev).unwrap_or_default();
    let of_udev = record.lines().filter_map(|line| line.strip_prefix("E:ID_SERIAL_SHORT="));
    of_kernel.iter().map(String::as_str).chain(of_udev).filter_map(unpadded).collect()
}

fn unpadded(serial: &str) -> Option<String> {
    let serial = serial.trim_matches(|c: char| c == '\0' || c.is_whitespace());
    (!serial.is_empty()).then(|| serial.to_owned())
}

fn query(device: &Path) -> Option<Assessment> {
    // The exit status is not zero for a failing disk either, so only the output counts.
    let output =
        Command::new("smartctl").args(["--health", "--json"]).arg(device).args(["--info", "--attributes"]).output();
    parse(&output.ok()?.stdout)
}

/// Returns the newest saved result that is of this disk.
fn read_saved(directory: &Path, device: &Device) -> Option<Assessment> {
    let own_file = directory.join(format!("{}.json", device.path.file_name()?.display()));
    let files = std::fs::read_dir(directory).ok()?.flatten().map(|entry| entry.path());
    let results =
        files.filter(|path| path.extension().is_some_and(|extension| extension == "json")).filter_map(|path| {
            let saved = path.metadata().ok()?.modified().ok()?;
            let result = parse(&std::fs::read(&path).ok()?)?;
            let has_own_name = path == own_file;
            let is_own = match &result.serial {
                Some(serial) => device.serials.contains(serial),
                None => has_own_name && device.serials.is_empty(),
            };
            // This takes precedence, since cheap enclosures share a serial number.
            let is_certain = has_own_name && saved >= device.opened;
            let is_old = saved.elapsed().is_ok_and(|age| age > SAVED_AGE_MAX);
            ((is_own || is_certain) && !is_old).then_some(((is_certain, saved), result))
        });
    results.max_by_key(|(rank, _)| *rank).map(|(_, result)| result)
}

fn parse(output: &[u8]) -> Option<Assessment> {
    let output: Value = serde_json::from_slice(output).ok()?;
    let serial = output["serial_number"].as_str().and_then(unpadded);
    Some(Assessment {
        serial,
        passed: output["smart_status"]["passed"].as_bool()?,
        wear_percent: wear_percent(&output),
    })
}

/// NVMe and SCSI report the used endurance. SATA vendors each have an attribute that counts down from 100.
fn wear_percent(output: &Value) -> Option<u8> {
    const USED: [&str; 3] = [
        "/endurance_used/current_percent",
        "/nvme_smart_health_information_log/percentage_used",
        "/scsi_percentage_used_endurance_indicator",
    ];
    const LEFT: [&str; 4] =
        ["Percent_Lifetime_Remain", "SSD_Life_Left", "Media_Wearout_Indicator", "Wear_Leveling_Count"];
    let used = USED.iter().find_map(|path| output.pointer(path)?.as_u64()).or_else(|| {
        let table = output["ata_smart_attributes"]["table"].as_array()?;
        let attribute = LEFT.iter().find_map(|name| table.iter().find(|row| row["name"] == *name))?;
        100_u64.checked_sub(attribute["value"].as_u64()?)
    })?;
    Some(u8::try_from(used).unwrap_or(u8::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    const MINUTE: Duration = Duration::from_secs(60);

    fn save(directory: &Path, name: &str, serial: &str, passed: bool, age: Duration) {
        let path = directory.join(format!("{name}.json"));
        let output = serde_json::json!({ "serial_number": serial, "smart_status": { "passed": passed } });
        fs::write(&path, output.to_string()).expect("written");
        fs::File::open(&path).and_then(|file| file.set_modified(SystemTime::now() - age)).expect("our own file");
    }

    /// The verdict for a disk that was opened a minute ago.
    fn verdict(directory: &Path, path: &str, serial: Option<&str>) -> Option<bool> {
        let serials = serial.into_iter().map(str::to_owned).collect();
        let device = Device { path: path.into(), serials, opened: SystemTime::now() - MINUTE };
        read_saved(directory, &device).map(|result| result.passed)
    }

    #[test]
    fn an_error_of_smartctl_is_not_a_failed_disk() {
        let failed = br#"{"smartctl":{"exit_status":8},"serial_number":" A1","smart_status":{"passed":false}}"#;
        assert_eq!(parse(failed), Some(Assessment { serial: Some("A1".into()), passed: false, wear_percent: None }));
        assert_eq!(
            parse(br#"{"smart_status":{"passed":true}}"#),
            Some(Assessment { serial: None, passed: true, wear_percent: None })
        );
        for output in [r#"{"smartctl":{"exit_status":2}}"#, "UNRECOGNIZED OPTION: json", "[]", ""] {
            assert_eq!(parse(output.as_bytes()), None, "{output}");
        }
    }

    #[test]
    fn wear_is_read_from_nvme_scsi_and_sata_drives() {
        for (output, wear) in [
            (r#"{"nvme_smart_health_information_log":{"percentage_used":104}}"#, Some(104)),
            (r#"{"scsi_percentage_used_endurance_indicator":7}"#, Some(7)),
            (r#"{"ata_smart_attributes":{"table":[{"name":"Wear_Leveling_Count","value":88}]}}"#, Some(12)),
            (r#"{"ata_smart_attributes":{"table":[{"name":"Wear_Leveling_Count","value":200}]}}"#, None),
            (r#"{"ata_smart_attributes":{"table":[{"name":"Spin_Up_Time","value":3}]}}"#, None),
        ] {
            assert_eq!(wear_percent(&serde_json::from_str(output).expect("JSON")), wear, "{output}");
        }
    }

    #[test]
    fn a_saved_result_follows_its_serial_number_and_expires() {
        let temporary = tempfile::tempdir().expect("a temporary directory");
        let directory = temporary.path();
        save(directory, "sdb", "OLD", false, 10 * MINUTE);
        assert_eq!(verdict(directory, "/dev/sdb", Some("NEW")), None, "the replacement has got the name");
        assert_eq!(verdict(directory, "/dev/sdb", None), None, "nothing shows that it is the same disk");
        assert_eq!(verdict(directory, "/dev/sdc", Some("OLD")), Some(false), "the disk has another name now");
        save(directory, "sdb", "NEW", true, Duration::ZERO);
        assert_eq!(verdict(directory, "/dev/sdb", None), Some(true), "it was checked while the OSD held it");
        save(directory, "sdb", "NEW", true, 2 * SAVED_AGE_MAX);
        assert_eq!(verdict(directory, "/dev/sdb", Some("NEW")), None);
    }

    #[test]
    fn a_partition_has_the_serial_numbers_of_its_disk() -> std::io::Result<()> {
        let temporary = tempfile::tempdir()?;
        let disk = temporary.path();
        fs::create_dir(disk.join("device"))?;
        fs::create_dir(disk.join("sdb1"))?;
        fs::write(disk.join("sdb1/partition"), "1")?;
        fs::write(disk.join("device/vpd_pg80"), b"\x00\x80\x00\x06  ZA1\x00")?;
        fs::write(disk.join("udev"), "E:ID_SERIAL=Model_WD2\nE:ID_SERIAL_SHORT=WD2\n")?;
        assert_eq!(Vec::from_iter(serials(&disk.join("sdb1"), &disk.join("udev"))), ["WD2", "ZA1"]);
        Ok(())
    }
}
