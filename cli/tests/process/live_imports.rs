//! Volumes whose parent is outside the cluster: live imports, instant restores, and `backup serve`.

use crate::support::advice::{problem, wait_until_gone};
use ashlar_test_kit::{Cluster, Daemons, Nbd, free_port, kill, missing, run_ok, wait_until, words};
use serde_json::Value;
use std::fs;
use std::io::{BufRead, BufReader};
use std::net::TcpStream;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

const MIB: usize = 1 << 20;
/// The last block is partial.
const SIZE: usize = 48 * MIB + 512;
const TIMEOUT: Duration = Duration::from_secs(180);

/// Data in every second MiB, zeroes that are stored in the next, and the last sector.
fn image(path: &Path) -> Vec<u8> {
    let mut data = vec![0; SIZE];
    for (at, word) in data.chunks_mut(8).enumerate().filter(|(at, _)| (at * 8 / MIB).is_multiple_of(2)) {
        word.copy_from_slice(&(at as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15).to_le_bytes());
    }
    fs::write(path, &data).unwrap();
    data
}

fn serve(daemons: &mut Daemons, port: u16, options: &str) {
    daemons
        .start("source", Command::new("qemu-nbd").args(words(&format!("-b 127.0.0.1 -p {port} -t -x db {options}"))));
    wait_until("qemu-nbd listens", TIMEOUT, || {
        TcpStream::connect(("127.0.0.1", port)).map(drop).map_err(|e| e.to_string())
    });
}

fn write(disk: &mut Nbd, expected: &mut [u8], offset: usize, len: usize, byte: u8) {
    expected[offset..][..len].fill(byte);
    disk.must_write(offset as u64, &vec![byte; len]);
}

fn assert_holds(address: &str, name: &str, expected: &[u8]) {
    let mut disk = Nbd::open(address, name);
    for (number, part) in expected.chunks(4 * MIB).enumerate() {
        let found = disk.must_read((number * 4 * MIB) as u64, part.len() as u32);
        assert!(found == part, "{name} differs in chunk {number}");
    }
}

fn wait_for_the_copy(cluster: &Cluster) {
    wait_until("the job has not ended", TIMEOUT, || {
        let jobs = cluster.ok(&["job", "list"]);
        if jobs.contains("job.") { Err(jobs) } else { Ok(()) }
    });
}

#[test]
fn a_live_import_is_identical_after_kills_of_its_source_and_its_gateway() {
    if missing("a_live_import_is_identical_after_kills_of_its_source_and_its_gateway", &["qemu-nbd"]) {
        return;
    }
    let (cluster, mut daemons, ports) = (Cluster::up(&[]), Daemons::default(), [free_port(), free_port()]);
    let file = cluster.dir().join("source.raw");
    let (mut expected, options) = (image(&file), format!("-r -e 0 -f raw {}", file.display()));
    serve(&mut daemons, ports[0], &options);
    let import = |port: u16| format!("volume import --live nbd://127.0.0.1:{port}/db db --encrypt");
    cluster.ok_line(&format!("{} --rate 1MiB --no-wait", import(ports[0])));
    let address = cluster.attach(&["db"]).address;
    let mut disk = Nbd::open(&address, "db");
    write(&mut disk, &mut expected, 40 * MIB + 512, 1024, 1);
    cluster.ok_line("snapshot create db@early");
    let early = expected.clone();
    assert_holds(&address, "db", &expected);

    daemons.kill("source");
    write(&mut disk, &mut expected, 42 * MIB, 8192, 2);
    let stalled = problem(&cluster, "JOB_STALLED", "job.");
    assert!(stalled.to_string().contains(&format!("nbd://127.0.0.1:{}/db", ports[0])), "{stalled}");
    // The gateway is also the job's worker.
    kill(cluster.pid("gateway").expect("it runs"));
    cluster.up_again(&[]);
    serve(&mut daemons, ports[1], &options);
    cluster.ok_line(&format!("{} --rate 1GiB", import(ports[1])));
    daemons.kill("source");
    wait_until_gone(&cluster, &stalled);
    assert_holds(&address, "db", &expected);
    assert_holds(&cluster.attach(&["db@early"]).address, "db@early", &early);
    cluster.ok_line("volume detach db");
    let copy = cluster.dir().join("copy.raw");
    cluster.ok(&["volume", "export", "db", copy.to_str().unwrap()]);
    let allocated = std::os::unix::fs::MetadataExt::blocks(&copy.metadata().unwrap()) * 512;
    assert!(allocated < 26 * MIB as u64, "the source's stored zeroes were copied: {allocated}");
}

#[test]
fn a_source_that_can_change_is_refused_and_one_that_has_changed_is_not_read() {
    if missing("a_source_that_can_change_is_refused_and_one_that_has_changed_is_not_read", &["qemu-nbd"]) {
        return;
    }
    let (cluster, mut daemons, port) = (Cluster::up(&[]), Daemons::default(), free_port());
    let file = cluster.dir().join("source.raw");
    let (mut expected, import) = (image(&file), format!("volume import --live nbd://127.0.0.1:{port}/db db"));
    let refused = |line: &str, reason: &str| {
        let error = cluster.fails(&words(line));
        assert!(error.contains(reason), "{line}: {error}");
    };
    refused(&import, "refused");
    serve(&mut daemons, port, &format!("-e 0 -f raw {}", file.display()));
    refused(&import, "--read-only");
    refused(&import.replace("/db", "/other"), "no export of that name");
    daemons.kill("source");
    assert!(!cluster.ok(&["volume", "list"]).contains("db"));

    let options = format!("-r -e 0 -f raw {}", file.display());
    serve(&mut daemons, port, &options);
    let job = cluster.json_line(&format!("{import} --rate 1MiB --no-wait"))["job"].to_string();
    refused(&format!("job cancel {job}"), "would depend on its source");
    daemons.kill("source");
    // The job has not reached this block, and the sample has it.
    expected[SIZE - 1] ^= 1;
    fs::File::options().write(true).open(&file).unwrap().write_all_at(&expected[SIZE - 1..], SIZE as u64 - 1).unwrap();
    serve(&mut daemons, port, &options);
    wait_until("the change is not reported", TIMEOUT, || {
        let stalled = problem(&cluster, "JOB_STALLED", "job.").to_string();
        if stalled.contains("have changed") { Ok(()) } else { Err(stalled) }
    });
    refused(&import, "--accept-changed-source");
    cluster.ok_line(&format!("{import} --rate 1GiB --accept-changed-source"));
    assert_holds(&cluster.attach(&["db"]).address, "db", &expected);
}

fn backed_up(cluster: &Cluster) -> (String, Vec<u8>) {
    let file = cluster.dir().join("source.raw");
    let data = image(&file);
    cluster.ok(&["volume", "import", file.to_str().unwrap(), "db", "--format", "raw"]);
    cluster.ok_line("volume label db tier=gold");
    (cluster.json_line("backup create db")["id"].as_str().unwrap().to_owned(), data)
}

fn backups(cluster: &Cluster) -> Vec<Value> {
    cluster.json_line("backup list")["backups"].as_array().unwrap().clone()
}

#[test]
fn an_instant_restore_survives_the_end_of_its_command_and_the_deletion_of_its_backup() {
    let (cluster, mut daemons) = (Cluster::up(&[]), Daemons::default());
    let (id, mut expected) = backed_up(&cluster);
    daemons.start("restore", &mut cluster.command(&words(&format!("backup restore {id} copy --instant --rate 1MiB"))));
    cluster.wait_for_line(TIMEOUT, &["volume", "show", "copy"], &["tier"]);
    let address = cluster.attach(&["copy"]).address;
    let mut disk = Nbd::open(&address, "copy");
    write(&mut disk, &mut expected, 46 * MIB + 512, 512, 1);
    assert_eq!(disk.must_read(46 * MIB as u64, 8192), expected[46 * MIB..][..8192]);

    daemons.kill("restore");
    write(&mut disk, &mut expected, 44 * MIB, 4096, 2);
    cluster.ok(&["backup", "delete", &id]);
    let pin = backups(&cluster)[0]["id"].as_str().unwrap().to_owned();
    cluster.refuses(&["backup", "delete", &pin], "volume copy still reads it");
    assert!(problem(&cluster, "JOB_STALLED", "job.").to_string().contains(&format!("backup {pin}")));
    std::thread::scope(|scope| {
        // These reads wait for the new server.
        scope.spawn(|| assert_holds(&address, "copy", &expected));
        let stuck = problem(&cluster, "REQUESTS_STUCK", "copy").to_string();
        assert!(stuck.contains(&format!("`ashlar backup restore {pin} copy --instant`")), "{stuck}");
        cluster.ok_line(&format!("backup restore {pin} copy --instant --rate 1GiB"));
    });
    wait_for_the_copy(&cluster);
    assert_holds(&address, "copy", &expected);
    assert_eq!(backups(&cluster), Vec::<Value>::new());
}

#[test]
fn another_cluster_deletes_the_entry_of_an_instant_restore_only_if_told_that_its_cluster_is_gone() {
    let (cluster, other, mut daemons) = (Cluster::up(&[]), Cluster::up(&[]), Daemons::default());
    let (id, _) = backed_up(&cluster);
    daemons.start("restore", &mut cluster.command(&words(&format!("backup restore {id} copy --instant --rate 1MiB"))));
    cluster.wait_for_line(TIMEOUT, &["volume", "show", "copy"], &["tier"]);
    daemons.kill("restore");
    assert!(cluster.ok_line("volume tree").contains("importing from"));
    cluster.ok(&["backup", "delete", &id]);
    let (pin, repository) = (backups(&cluster)[0]["id"].as_str().unwrap().to_owned(), cluster.dir().join("backups"));
    let delete = format!("backup delete {pin} --repository {}", repository.display());
    let forced = format!("{delete} --cluster-is-gone");
    other.refuses_line(&delete, "which may still read it");
    cluster.refuses_line(&forced, "volume copy still reads it");
    assert_eq!(backups(&cluster).len(), 1);
    other.ok_line(&forced);
    assert_eq!(backups(&cluster), Vec::<Value>::new());
}

#[test]
fn qemu_reads_a_served_backup_and_cannot_write_to_it() {
    if missing("qemu_reads_a_served_backup_and_cannot_write_to_it", &["qemu-img", "qemu-io"]) {
        return;
    }
    let cluster = Cluster::up(&[]);
    let (id, _) = backed_up(&cluster);
    let mut server = cluster.command(&["backup", "serve", &id]).stdout(Stdio::piped()).spawn().unwrap();
    let uri = BufReader::new(server.stdout.take().unwrap()).lines().next().expect("a line").unwrap();
    let compared = Command::new("qemu-img")
        .args(["compare", "-f", "raw", "-F", "raw", &uri])
        .arg(cluster.dir().join("source.raw"))
        .status();
    let written = Command::new("qemu-io").args(["-f", "raw", "-c", "write 0 512", &uri]).status();
    let guessed = Command::new("qemu-img").args(["info", uri.rsplit_once('/').unwrap().0]).status();
    run_ok(Command::new("kill").arg(server.id().to_string()));
    assert!(server.wait().unwrap().success());
    assert_eq!([compared, written, guessed].map(|status| status.unwrap().success()), [true, false, false]);
}
