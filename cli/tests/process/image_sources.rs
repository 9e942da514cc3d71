//! Where images come from and go to: pipes, URLs and devices. The formats themselves are tested in the crate `images`.

use crate::disks::Loop;
use crate::images::{assert_holds, image};
use crate::support::receivers::pem;
use ashlar_test_kit::{Cluster, binary, missing, run, run_ok};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

/// Runs a script in the cluster's directory, with `$A` for the binary.
fn sh(cluster: &Cluster, script: &str) -> String {
    let mut command = Command::new("bash");
    command.args(["-euo", "pipefail", "-c", script]).current_dir(cluster.dir());
    run_ok(command.env("A", binary()).env("ASHLAR_CLUSTER", cluster.dir()))
}

fn wait_for_no_volume(cluster: &Cluster) {
    cluster.wait_for("no volume is left", Duration::from_secs(60), &["volume", "list"], |volumes| {
        *volumes == serde_json::json!([])
    });
}

#[test]
fn packed_images_come_from_files_and_pipes() {
    if missing("packed_images_come_from_files_and_pipes", &["qemu-img", "tar", "zstd"]) {
        return;
    }
    let cluster = Cluster::up(&[]);
    let raw = image(&cluster);
    sh(
        &cluster,
        "qemu-img convert -f raw -O vmdk -o subformat=streamOptimized disk.raw vm.vmdk; echo '<Envelope/>' >vm.ovf
         tar -cf vm.ova vm.ovf vm.vmdk; qemu-img create -f qcow2 -F vmdk -b vm.vmdk top.qcow2
         zstd -q disk.raw; head -c -100 disk.raw.zst >cut.raw.zst; echo '<html>Sign in</html>' >page.qcow2",
    );
    for (file, options, cause) in [
        ("cut.raw.zst", &[][..], "zstd data is truncated"),
        ("cut.raw.zst", &["--size", "64Mi"], "incomplete volume was deleted"),
        ("disk.raw.zst", &["--size", "20MB"], "holds more than the 20000256 bytes"),
        ("page.qcow2", &[], "an HTML page"),
        ("top.qcow2", &[], "--allow-backing"),
    ] {
        wait_for_no_volume(&cluster);
        let line = cluster.fails(&[&["volume", "import", &cluster.path(file), "v"], options].concat());
        assert!(line.contains(cause), "{line}");
    }
    wait_for_no_volume(&cluster);
    let without_tools = run(Command::new("env")
        .args(["PATH=/nowhere".into(), binary()])
        .args(["volume", "import", &cluster.path("vm.ova"), "v"])
        .env("ASHLAR_CLUSTER", cluster.dir()));
    assert!(!without_tools.ok && without_tools.stderr.contains("needs qemu-img"), "{}", without_tools.stderr);

    assert_eq!(cluster.json(&["volume", "import", &cluster.path("vm.ova"), "ova"])["format"], "vmdk");
    sh(
        &cluster,
        "cat disk.raw | $A volume import - pipe; zstd <vm.vmdk | $A volume import - packed --format vmdk
         $A volume import <(cat disk.raw.zst) fifo --size 0.1G; $A volume import top.qcow2 chain --allow-backing
         $A volume import page.qcow2 page --format raw; $A volume export page - | cmp -n 21 - page.qcow2
         head -c 1000000 disk.raw | $A volume import - decimal --size 1MB",
    );
    for name in ["ova", "pipe", "packed", "fifo", "chain"] {
        assert_holds(&cluster, name, &raw);
    }
    let size = |name| cluster.json(&["volume", "show", name])["size"].as_u64().expect("a size");
    assert_eq!([size("pipe"), size("fifo"), size("decimal")], [(40 << 20) + 1024, 107_374_592, 1_000_448]);
    assert_eq!(cluster.json(&["volume", "extend", "decimal", "--size", "+1G"])["size"], 1_000_448 + (1 << 30));
    cluster.ok(&["volume", "set", "decimal", "--size", "+1kB"]);
    assert_eq!(size("decimal"), 1_001_472 + (1 << 30));
    cluster.refuses(&["volume", "extend", "decimal", "--size", "-1G"], "is not a size");
}

/// Serves the files of a directory for a bounded number of requests. The first part of a path says how.
fn serve(directory: PathBuf, tls: Option<Arc<ServerConfig>>) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let port = listener.local_addr().expect("bound").port();
    std::thread::spawn(move || {
        for mut socket in listener.incoming().take(100).flatten() {
            // A client that refuses the answer hangs up.
            let _ = match &tls {
                Some(config) => {
                    let connection = ServerConnection::new(config.clone()).expect("valid");
                    answer(&mut StreamOwned::new(connection, socket), &directory, port)
                }
                None => answer(&mut socket, &directory, port),
            };
        }
    });
    port
}

fn answer(socket: &mut (impl Read + Write), directory: &Path, port: u16) -> std::io::Result<()> {
    let lines = BufReader::new(&mut *socket).lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let target = head.first().and_then(|line| line.split([' ', '?']).nth(1)).unwrap_or("//");
    let (how, name) = target[1..].split_once('/').unwrap_or_default();
    let body = std::fs::read(directory.join(name)).unwrap_or_default();
    let is_signed_in = head.iter().any(|line| line.ends_with(&format!("Basic {}", STANDARD.encode("me:p@ss+"))));
    let mut send = |head: String, parts: &[&[u8]]| {
        write!(socket, "HTTP/1.1 {head}\r\n\r\n")?;
        parts.iter().try_for_each(|part| socket.write_all(part))?;
        socket.flush()
    };
    let whole = format!("200 OK\r\nContent-Length: {}", body.len());
    let chunked = format!("200 OK\r\nTransfer-Encoding: chunked\r\n\r\n{:x}", body.len());
    let moved = |to: String| format!("302 Found\r\nContent-Length: 0\r\nLocation: {to}");
    match how {
        "whole" => send(whole, &[&body]),
        "private" if is_signed_in => send(whole, &[&body]),
        "cut" => send(whole, &[&body[..body.len() / 2]]),
        "chunked" | "unended" => {
            write!(socket, "HTTP/1.1 {chunked}\r\n")?;
            socket.write_all(&body)?;
            socket.write_all(if how == "chunked" { b"\r\n0\r\n\r\n" } else { b"\r\n" })
        }
        "moved" => send(moved(format!("/private/{name}")), &[]),
        "elsewhere" => send(moved(format!("http://localhost:{port}/private/{name}")), &[]),
        "loop" => send(moved(target.to_owned()), &[]),
        _ => send("404 Not Found\r\nContent-Length: 0".to_owned(), &[]),
    }
}

/// Writes its certificate to `server.pem`.
fn tls_server(cluster: &Cluster) -> Arc<ServerConfig> {
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("made");
    std::fs::write(cluster.path("server.pem"), pem("CERTIFICATE", made.cert.der())).expect("written");
    let key = PrivatePkcs8KeyDer::from(made.signing_key.serialize_der());
    let config = ServerConfig::builder_with_provider(Arc::new(ashlar_http_client::https::provider()));
    let config = config.with_safe_default_protocol_versions().expect("known").with_no_client_auth();
    Arc::new(config.with_single_cert(vec![made.cert.der().clone()], key.into()).expect("its own key"))
}

#[test]
fn images_come_from_urls() {
    if missing("images_come_from_urls", &["qemu-img", "zstd"]) {
        return;
    }
    let cluster = Cluster::up(&[]);
    let raw = image(&cluster);
    sh(&cluster, "qemu-img convert -f raw -O qcow2 disk.raw disk.qcow2; zstd -q disk.qcow2");
    let http = format!("127.0.0.1:{}", serve(cluster.dir().to_owned(), None));
    let https = format!("127.0.0.1:{}", serve(cluster.dir().to_owned(), Some(tls_server(&cluster))));
    for (url, cause) in [
        (format!("http://me:secret@{http}/gone/disk.raw?signature=secret"), "returned 404 Not Found"),
        (format!("http://{http}/loop/disk.raw"), "redirects more than 10 times"),
        (format!("http://me:p%40ss+@{http}/elsewhere/disk.raw"), "returned 404"),
        (format!("http://{http}/unended/disk.raw"), "the download was interrupted"),
        (format!("https://{https}/whole/disk.raw"), "certificate"),
        (format!("ftp://{http}/disk.raw"), "ftp:// is not supported"),
        (format!("http://{http}/cut/disk.raw"), "incomplete volume was deleted"),
    ] {
        let line = cluster.fails(&["volume", "import", &url, "v"]);
        assert!(line.contains(cause) && !line.contains("secret"), "{line}");
    }
    wait_for_no_volume(&cluster);
    let trusting = |url: String, name: &str| {
        run(cluster.command(&["volume", "import", &url, name]).env("SSL_CERT_FILE", cluster.path("server.pem")))
    };
    assert!(trusting(format!("https://{https}/elsewhere/disk.raw"), "v").stderr.contains("from https to http"));
    for (name, url) in [
        ("plain", format!("http://{http}/whole/disk.raw")),
        ("chunked", format!("http://{http}/chunked/disk.raw")),
        ("tls", format!("https://me:p%40ss+@{https}/moved/disk.qcow2.zst?version=1.raw")),
    ] {
        let ran = trusting(url, name);
        assert!(ran.ok, "{}", ran.stderr);
        assert_holds(&cluster, name, &raw);
    }
}

#[test]
fn an_export_writes_what_its_name_says_where_the_name_leads() {
    if missing("an_export_writes_what_its_name_says_where_the_name_leads", &["qemu-img"]) {
        return;
    }
    let cluster = Cluster::up(&[]);
    cluster.ok(&["volume", "import", &image(&cluster), "v"]);
    for name in ["out.vmdk", "out.raw.gz", "out.ova"] {
        let to = cluster.path(name);
        std::fs::write(&to, "old").expect("written");
        cluster.refuses(&["volume", "export", "v", &to, "--force"], "an export is raw or qcow2");
        assert_eq!(std::fs::read(&to).expect("there"), b"old");
    }
    sh(
        &cluster,
        "echo old >real.img; chmod 600 real.img; ln -s real.img link.img; $A volume export v link.img --force
         test -L link.img; cmp real.img disk.raw
         $A volume export v /dev/fd/1 >redirected; cmp redirected disk.raw
         $A volume export v /dev/fd/3 3>&1 >/dev/null | cmp - disk.raw; ln -s unmounted/disk dangling",
    );
    assert_eq!(std::fs::metadata(cluster.path("real.img")).expect("there").permissions().mode() & 0o777, 0o600);
    cluster.refuses(&["volume", "export", "v", &cluster.path("dangling"), "--force"], "No such file");
}

#[test]
fn a_block_device_is_imported_and_is_overwritten_only_if_the_export_can_succeed() {
    let test = "a_block_device_is_imported_and_is_overwritten_only_if_the_export_can_succeed";
    if missing(test, &["qemu-img", "losetup"]) {
        return;
    }
    let cluster = Cluster::up(&[]);
    let raw = image(&cluster);
    sh(&cluster, "qemu-img convert -f raw -O vdi disk.raw medium; truncate -s 48M medium; cp medium before");
    let Some(device) = Loop::over(test, &cluster.dir().join("medium")) else { return };
    assert_eq!(cluster.json(&["volume", "import", &device.0, "v"])["format"], "vdi");
    cluster.ok(&["volume", "create", "large", "--size", "49Mi"]);
    cluster.refuses(&["volume", "export", "large", &device.0], "1MiB too small");
    sh(&cluster, &format!("if $A volume export large - >{}; then exit 1; fi", device.0));
    let exclusive = rustix::fs::OFlags::EXCL.bits().cast_signed();
    let holder = File::options().read(true).custom_flags(exclusive).open(&device.0).expect("free");
    cluster.refuses(&["volume", "export", "v", &device.0], "in use");
    drop(holder);
    cluster.refuses(&["volume", "export", "v", &device.0], "--force overwrites it");
    sh(&cluster, &format!("cmp before {}", device.0));
    cluster.ok(&["volume", "export", "v", &device.0, "--force"]);
    let compare = format!("cmp -n $(stat -c %s {raw}) {raw} {}", device.0);
    sh(&cluster, &compare);
    sh(&cluster, &format!("dd if=/dev/zero of={} bs=1M count=48 status=none", device.0));
    cluster.ok(&["volume", "export", "v", &device.0]);
    sh(&cluster, &compare);
}
