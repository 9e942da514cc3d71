//! Attachments outlive the gateway's process: a restart or an upgrade in place, a stop, a crash.

use ashlar_guest::{Guest, Request};
use ashlar_test_kit::nbd::CMD_WRITE;
use ashlar_test_kit::{Cluster, Daemons, Nbd, Stop, binary, freeze, missing, signal, wait_until};
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
use rustix::process::Signal;
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, IoSliceMut, Read, Write};
use std::mem::MaybeUninit;
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{UnixDatagram, UnixStream};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(60);
const DEPTH: u64 = 16;

/// Writes `DEPTH` blocks at a time and reads one back, until `is_done`. Fails unless each request is answered once, without an error.
fn write_rounds(mut nbd: Nbd, start: u64, rounds: &AtomicU64, is_done: &AtomicBool) {
    for round in (0u64..).take_while(|_| !is_done.load(Ordering::SeqCst)) {
        let block = round.to_be_bytes().repeat(512);
        let send = |number| nbd.send(CMD_WRITE, 0, start + number * 4096, 4096, &block).expect("connected");
        let mut waiting: BTreeSet<u64> = (0..DEPTH).map(send).collect();
        while !waiting.is_empty() {
            let (cookie, error) = nbd.receive().expect("connected");
            assert_eq!((waiting.remove(&cookie), error), (true, 0));
        }
        assert!(nbd.must_read(start + round % DEPTH * 4096, 4096) == block);
        rounds.fetch_add(1, Ordering::SeqCst);
    }
}

fn until(what: &str, holds: impl Fn() -> bool) {
    wait_until(what, PATIENCE, || if holds() { Ok(()) } else { Err("not so".to_owned()) });
}

#[test]
fn clients_stay_connected_while_their_gateway_is_restarted_and_upgraded() {
    let cluster = Cluster::up(&["--osds", "1"]);
    let (volume, folder) = (cluster.volume("v", "64MiB"), cluster.dir());
    // The gateway runs from a file that can be replaced.
    let beside_binary = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a folder");
    let program = beside_binary.path().join("ashlar");
    std::fs::hard_link(binary(), &program).expect("on one file system");
    stop_gateway(&cluster, Signal::TERM);
    let started = Command::new(&program).arg("up").arg("--dir").arg(folder).output().expect("it runs");
    assert!(started.status.success(), "{started:?}");
    let pid = cluster.pid("gateway").expect("runs");
    cluster.volume("taken", "64MiB");
    let mut fenced = Nbd::open(&volume.address, "taken");
    cluster.attach(&["taken", "--force"]);
    let (rounds, is_done) = ([AtomicU64::new(0), AtomicU64::new(0)], AtomicBool::new(false));
    let go_on = || {
        let before = rounds.each_ref().map(|rounds| rounds.load(Ordering::SeqCst));
        let is_further = |(rounds, before): (&AtomicU64, u64)| rounds.load(Ordering::SeqCst) > before + 1;
        until("both write on", || rounds.iter().zip(before).all(is_further));
    };
    std::thread::scope(|threads| {
        let _done = Stop(&is_done);
        for (start, rounds) in [0, 1 << 20].into_iter().zip(&rounds) {
            let (nbd, is_done) = (Nbd::open(&volume.address, "v"), &is_done);
            threads.spawn(move || write_rounds(nbd, start, rounds, is_done));
        }
        go_on();
        assert_eq!(cluster.json(&["gateway", "restart"])[0]["connections"], 2);
        assert!(fenced.flush().is_err(), "what a takeover has taken is not given back");
        go_on();

        std::fs::remove_file(&program).expect("ours");
        std::fs::write(&program, "#!/bin/sh\necho too old >&2; exit 2\n").expect("ours");
        std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).expect("ours");
        let refusal = cluster.fails(&["gateway", "restart"]);
        assert!(refusal.contains("can't") && refusal.contains("keeps running"), "{refusal}");
        go_on();

        std::fs::remove_file(&program).expect("ours");
        std::os::unix::fs::symlink(binary(), &program).expect("ours");
        let config = folder.join("gateway/config.toml").display().to_string();
        assert_eq!(cluster.json(&["gateway", "restart", "--config", &config])[0]["connections"], 2);
        go_on();
    });
    assert_eq!(
        std::fs::read_link(format!("/proc/{pid}/exe")).ok(),
        binary().canonicalize().ok(),
        "the new program runs"
    );
    assert_eq!(cluster.up_again(&[])["started"], serde_json::json!([]), "and holds the pid file");
}

#[test]
fn a_restart_continues_its_sessions_and_so_needs_no_osd() {
    let cluster = Cluster::up(&["--osds", "1"]);
    let mut nbd = cluster.volume("v", "8MiB").connect();
    let generation = || cluster.json(&["volume", "show", "v"])["attachments"][0]["generation"].as_u64().expect("one");
    let (before, osd) = (generation(), cluster.pid("osd.1").expect("it runs"));
    for round in 1..=3 {
        // The OSD would take a write for a repetition if a successor used its number again.
        nbd.must_write(0, &[round; 4096]);
        freeze(osd);
        let restarted = cluster.json(&["gateway", "restart"]);
        signal(osd, Signal::CONT);
        assert_eq!([&restarted[0]["connections"], &restarted[0]["lost"]], [1, 0]);
        assert!(nbd.read(0, 4096).expect("connected") == Ok(vec![round; 4096]));
    }
    assert_eq!(generation(), before);
}

#[test]
fn a_gateway_that_is_killed_in_the_midst_of_a_hand_over_has_only_crashed() {
    let cluster = Cluster::up(&["--osds", "1"]);
    let address = cluster.volume("v", "8MiB").address;
    let [mut idle, mut busy] = [(); 2].map(|()| Nbd::open(&address, "v"));
    idle.must_write(0, &[1; 4096]);
    // Neither the hand-over nor the successor's opening of the volume can end without the OSD.
    let osd = cluster.pid("osd.1").expect("it runs");
    freeze(osd);
    busy.send(CMD_WRITE, 0, 4096, 4096, &[2; 4096]).expect("connected");
    assert_eq!(busy.flush().expect("connected"), Ok(()), "so the write before it is taken");
    let door = cluster.dir().join("gateway/nbd.sock.ctl");
    until("it can be asked", || door.exists());
    let mut asker = cluster.command(&["gateway", "restart"]).stderr(Stdio::null()).spawn().expect("it runs");
    let has_begun = || !door.exists() || cluster.logs().contains("restarting in place");
    until("the hand-over has begun", has_begun);
    stop_gateway(&cluster, Signal::KILL);
    signal(osd, Signal::CONT);
    asker.wait().expect("our own child");
    assert!(idle.flush().is_err() && busy.receive().is_err(), "nobody keeps their sockets");

    cluster.up_again(&[]);
    let mut again = Nbd::open(&address, "v");
    again.must_write(4096, &[3; 4096]);
    assert_eq!(cluster.json(&["gateway", "restart"])[0]["connections"], 1);
    assert!(again.read(0, 8192).expect("connected") == Ok([[1; 4096], [3; 4096]].concat()));
}

#[test]
fn other_volumes_are_served_while_a_restart_waits_for_slow_ones() {
    let cluster = Cluster::up(&["--osds", "1"]);
    let [mut slow, mut other] = ["slow", "other"].map(|name| cluster.volume(name, "8MiB").connect());
    let [mut slow_guest, mut other_guest] = ["slow-guest", "other-guest"].map(|name| {
        cluster.ok(&["volume", "create", name, "--size", "8MiB"]);
        Guest::on(&crate::vhost::attach(&cluster, &[name]))
    });
    // Writes wait for the OSD, flushes don't: one that is answered shows that the write before it is taken.
    let osd = cluster.pid("osd.1").expect("it runs");
    freeze(osd);
    let cookie = slow.send(CMD_WRITE, 0, 0, 4096, &[2; 4096]).expect("connected");
    slow_guest.queues[0].submit(&Request::write(0, &[3; 4096]));
    assert_eq!((slow.flush().expect("connected"), slow_guest.run(&Request::flush()).status), (Ok(()), 0));
    let restarted = std::thread::scope(|threads| {
        let restart = threads.spawn(|| cluster.json(&["gateway", "restart"]));
        until("it waits for those two", || cluster.logs().contains(r#"{"slow", "slow-guest"}"#));
        for _ in 0..20 {
            assert_eq!((other.flush().expect("connected"), other_guest.run(&Request::flush()).status), (Ok(()), 0));
        }
        signal(osd, Signal::CONT);
        restart.join().expect("it restarts")
    });
    assert_eq!([&restarted[0]["connections"], &restarted[0]["vhost_user_connections"]], [2, 2]);
    assert_eq!((slow.receive().expect("connected"), slow_guest.queues[0].answer().status), ((cookie, 0), 0));
    assert!(slow.read(0, 4096).expect("connected") == Ok(vec![2; 4096]));
    assert!(slow_guest.run(&Request::read(0, 4096)).data == [3; 4096]);
}

#[test]
fn a_gateway_that_is_stopped_while_a_restart_waits_answers_what_it_has_taken_and_ends() {
    let cluster = Cluster::up(&["--osds", "1"]);
    let [mut slow, mut other] = ["slow", "other"].map(|name| cluster.volume(name, "8MiB").connect());
    let osd = cluster.pid("osd.1").expect("it runs");
    freeze(osd);
    let cookie = slow.send(CMD_WRITE, 0, 0, 4096, &[2; 4096]).expect("connected");
    assert_eq!(slow.flush().expect("connected"), Ok(()), "so the write before it is taken");
    let mut asker = cluster.command(&["gateway", "restart"]).stderr(Stdio::null()).spawn().expect("it runs");
    until("the restart waits", || cluster.logs().contains(r#"{"slow"}"#));
    signal(cluster.pid("gateway").expect("runs"), Signal::TERM);
    assert!(other.receive().is_err(), "closed, before the restart has given the slow one up");
    signal(osd, Signal::CONT);
    assert_eq!(slow.receive().expect("connected"), (cookie, 0));
    await_gateways_end(&cluster);
    assert!(!asker.wait().expect("our own child").success());
}

#[test]
fn a_guest_that_a_restart_waits_for_is_answered_though_the_gateway_is_stopped() {
    let cluster = Cluster::up(&["--osds", "1"]);
    let mut other = cluster.volume("other", "8MiB").connect();
    cluster.ok(&["volume", "create", "slow", "--size", "8MiB"]);
    let socket = crate::vhost::attach(&cluster, &["slow"]);
    let (mut guest, osd) = (Guest::on(&socket), cluster.pid("osd.1").expect("it runs"));
    freeze(osd);
    guest.queues[0].submit(&Request::write(0, &[3; 4096]));
    assert_eq!(guest.run(&Request::flush()).status, 0, "so the write before it is taken");
    let mut asker = cluster.command(&["gateway", "restart"]).stderr(Stdio::null()).spawn().expect("it runs");
    until("the restart waits", || cluster.logs().contains(r#"{"slow"}"#));
    signal(cluster.pid("gateway").expect("runs"), Signal::TERM);
    assert!(other.receive().is_err(), "so the stop has begun");
    signal(osd, Signal::CONT);
    assert_eq!(guest.queues[0].answer().status, 0);
    await_gateways_end(&cluster);
    assert!(!socket.exists());
    asker.wait().expect("our own child");
}

#[test]
fn a_volume_that_turns_slow_during_a_restart_gets_a_round_of_its_own() {
    let cluster = Cluster::up(&["--osds", "1"]);
    let [mut first, mut later, mut other] =
        ["first", "later", "other"].map(|name| cluster.volume(name, "8MiB").connect());
    let osd = cluster.pid("osd.1").expect("it runs");
    let hang = |nbd: &mut Nbd| {
        let cookie = nbd.send(CMD_WRITE, 0, 0, 4096, &[2; 4096]).expect("connected");
        assert_eq!(nbd.flush().expect("connected"), Ok(()), "so the write before it is taken");
        cookie
    };
    freeze(osd);
    hang(&mut first);
    let asker = cluster.command(&["gateway", "restart"]).stderr(Stdio::piped()).spawn().expect("it runs");
    until("the restart waits for the first", || cluster.logs().contains(r#"{"first"}"#));
    let cookie = hang(&mut later);
    assert!(first.receive().is_err(), "it is given up");
    until("the restart waits for the later one", || cluster.logs().contains(r#"{"later"}"#));
    assert_eq!(other.flush().expect("connected"), Ok(()));
    signal(osd, Signal::CONT);
    assert_eq!(later.receive().expect("connected"), (cookie, 0));
    let restart = asker.wait_with_output().expect("our own child");
    let error = String::from_utf8_lossy(&restart.stderr);
    assert!(!restart.status.success() && error.contains("has lost 1 of its connections"), "{error}");
    assert!(later.read(0, 4096).expect("connected") == Ok(vec![2; 4096]));
}

/// A successor goes on with its connections if the generation is one further than before its opening.
#[test]
fn a_takeover_for_the_same_gateway_can_not_be_taken_for_the_step_of_a_restart() {
    let cluster = Cluster::up(&["--osds", "1"]);
    cluster.volume("v", "8MiB");
    let generation = || cluster.json(&["volume", "show", "v"])["attachments"][0]["generation"].as_u64().expect("one");
    for options in [&[][..], &["--iscsi"]] {
        let before = generation();
        cluster.ok(&[&["volume", "attach", "v", "--force"][..], options].concat());
        assert!(generation() > before + 1, "{options:?}");
    }
}

pub fn stop_gateway(cluster: &Cluster, how: Signal) {
    signal(cluster.pid("gateway").expect("runs"), how);
    await_gateways_end(cluster);
}

pub fn await_gateways_end(cluster: &Cluster) {
    until("the gateway has ended", || cluster.pid("gateway").is_none());
    // Its command line is gone a moment before its locks and sockets are.
    let pid_file = std::fs::File::open(cluster.dir().join("run/gateway.pid")).expect("it stays");
    let lock = rustix::process::Flock::from(rustix::process::FlockType::WriteLock);
    until("its lock is free", || rustix::process::fcntl_getlk(&pid_file, &lock).expect("a file").is_none());
    let socket = cluster.dir().join("gateway/nbd.sock");
    until("its sockets are closed", || UnixStream::connect(&socket).is_err());
}

#[test]
fn qemu_sees_only_a_pause_when_its_gateway_is_killed_stopped_or_restarted_under_tls() {
    if missing("qemu_sees_only_a_pause", &["qemu-io"]) {
        return;
    }
    let cluster = Cluster::up(&["--osds", "1", "--nbd-tls"]);
    cluster.ok(&["volume", "create", "v", "--size", "64MiB"]);
    let attached = cluster.json(&["volume", "attach", "v"]);
    let (host, port) = attached["nbd_address"].as_str().and_then(|text| text.split_once(':')).expect("an address");
    let mut qemu = Command::new("qemu-io")
        .args(["--object", &format!("tls-creds-x509,id=tls,endpoint=client,dir={}/nbd-tls", cluster.dir().display())])
        .args([
            "--image-opts",
            &format!("driver=nbd,host={host},port={port},export=v,tls-creds=tls,reconnect-delay=60"),
        ])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("it runs");
    let (mut commands, mut said) =
        (qemu.stdin.take().expect("piped"), BufReader::new(qemu.stdout.take().expect("piped")));
    let (rounds, is_done) = (AtomicU64::new(0), AtomicBool::new(false));
    // One command at a time: qemu-io does not see a line that it has read ahead.
    let mut tell = |command: String| {
        commands.write_all(format!("{command}\n").as_bytes()).expect("it listens");
        let mut answer = String::new();
        while !answer.contains("ops/sec") {
            assert!(
                said.read_line(&mut answer).expect("text") > 0 && !answer.contains("failed"),
                "{command}: {answer}"
            );
        }
    };
    let go_on = || {
        let before = rounds.load(Ordering::SeqCst);
        until("QEMU writes on", || rounds.load(Ordering::SeqCst) > before + 1);
    };
    std::thread::scope(|threads| {
        let _done = Stop(&is_done);
        threads.spawn(|| {
            while !is_done.load(Ordering::SeqCst) {
                let pattern = rounds.load(Ordering::SeqCst) % 255 + 1;
                tell(format!("write -P {pattern} 0 64k"));
                tell(format!("read -P {pattern} 0 64k"));
                rounds.fetch_add(1, Ordering::SeqCst);
            }
        });
        go_on();
        for how in [Signal::KILL, Signal::TERM] {
            stop_gateway(&cluster, how);
            cluster.up_again(&[]);
            go_on();
        }
        assert_eq!(cluster.json(&["gateway", "restart"])[0]["connections"], 0, "TLS is not handed over");
        go_on();
    });
    drop(commands);
    assert!(qemu.wait().expect("ours").success());
}

/// The next message to a service manager, with its descriptors.
fn notification(manager: &UnixDatagram) -> (String, Vec<OwnedFd>) {
    let (mut text, mut space) = ([0; 256], [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(4))]);
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let received = recvmsg(manager, &mut [IoSliceMut::new(&mut text)], &mut control, RecvFlags::CMSG_CLOEXEC);
    let mut descriptors = Vec::new();
    for message in control.drain() {
        if let RecvAncillaryMessage::ScmRights(some) = message {
            descriptors.extend(some);
        }
    }
    (String::from_utf8_lossy(&text[..received.expect("the gateway speaks").bytes]).into_owned(), descriptors)
}

#[test]
fn clients_that_come_after_a_crash_wait_at_the_sockets_that_the_service_manager_keeps() {
    let cluster = Cluster::up(&["--osds", "1"]);
    let (volume, folder) = (cluster.volume("v", "64MiB"), cluster.dir());
    stop_gateway(&cluster, Signal::TERM);
    let manager = UnixDatagram::bind(folder.join("notify")).expect("a free name");
    manager.set_read_timeout(Some(PATIENCE)).expect("a socket");
    let gateway = |script: &str| {
        let mut command = Command::new("sh");
        command.args(["-c", script, "sh"]).arg(binary()).arg("gateway").env("NOTIFY_SOCKET", folder.join("notify"));
        command.arg("--config").arg(folder.join("gateway/config.toml"));
        command.arg("--pid-file").arg(folder.join("run/gateway.pid"));
        command
    };
    let mut daemons = Daemons::default();
    daemons.start("gateway", &mut gateway(r#"exec "$@" 2>/dev/null"#));
    assert_eq!(notification(&manager).0, "FDSTOREREMOVE=1\nFDNAME=nbd");
    let [tcp, unix] = [(); 2].map(|()| {
        let (text, mut descriptors) = notification(&manager);
        assert_eq!((text.as_str(), descriptors.len()), ("FDSTORE=1\nFDNAME=nbd", 1));
        descriptors.remove(0)
    });
    Nbd::open(&volume.address, "v").must_write(0, &[7; 4096]);

    daemons.kill("gateway");
    let by_tcp = TcpStream::connect(&volume.address).expect("it is not refused");
    let by_unix = UnixStream::connect(folder.join("gateway/nbd.sock")).expect("it is not refused");
    by_tcp.set_read_timeout(Some(PATIENCE)).and(by_unix.set_read_timeout(Some(PATIENCE))).expect("sockets");
    let mut next = gateway(r#"LISTEN_PID=$$ LISTEN_FDS=2 exec "$@" 3<&0 4<&1 </dev/null >/dev/null 2>&1"#);
    let mut next = next.stdin(unix).stdout(tcp).spawn().expect("it runs");
    for mut waiting in [Box::new(by_tcp) as Box<dyn Read>, Box::new(by_unix)] {
        let mut greeting = [0; 8];
        waiting.read_exact(&mut greeting).expect("the next process speaks");
        assert_eq!(&greeting, b"NBDMAGIC");
    }
    let read = Nbd::open(&volume.address, "v").read(0, 4096);
    assert_eq!(read.expect("connected").expect("read"), [7; 4096]);

    assert_eq!([(); 3].map(|()| notification(&manager).1.len()), [0, 1, 1], "they are kept anew");
    signal(i32::try_from(next.id()).expect("a pid"), Signal::TERM);
    assert_eq!(notification(&manager).0, "FDSTOREREMOVE=1\nFDNAME=nbd", "and not after a stop");
    next.wait().expect("our own child");
}
