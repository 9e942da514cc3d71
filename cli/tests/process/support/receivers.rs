//! Where notifications arrive in tests: aiosmtpd with TLS and authentication, and an HTTPS server (`receivers.py`).

use ashlar_test_kit::{Cluster, Daemons, run, skipped, wait_until};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use serde_json::Value;
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;

pub const MAIL_PASSWORD: &str = "the-password-of-the-mailbox";
const TIMEOUT: Duration = Duration::from_secs(180);

pub struct Receivers {
    _server: Daemons,
    directory: TempDir,
    ports: Value,
}

impl Receivers {
    /// Returns `None`, and says why, on a machine without aiosmtpd.
    pub fn start(test: &str) -> Option<Receivers> {
        let has_library = |python: &&str| run(Command::new("env").args([python, "-c", "import aiosmtpd"])).ok;
        let Some(python) = ["/usr/bin/python3", "python3"].into_iter().find(has_library) else {
            skipped(test, "python3-aiosmtpd is missing");
            return None;
        };
        let directory = tempfile::tempdir().expect("a temporary directory");
        let (ca_key, key) = (KeyPair::generate().expect("a key"), KeyPair::generate().expect("a key"));
        let mut ca = CertificateParams::default();
        ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        ca.distinguished_name.push(DnType::CommonName, "the CA of the receivers");
        let ca_pem = pem("CERTIFICATE", ca.self_signed(&ca_key).expect("signed").der());
        let server = CertificateParams::new(["127.0.0.1".to_owned()]).expect("a name");
        let server = server.signed_by(&key, &Issuer::new(ca, ca_key)).expect("signed");
        let other = rcgen::generate_simple_self_signed(["other.test".to_owned()]).expect("signed");
        for (name, text) in [
            ("other-ca.pem", pem("CERTIFICATE", other.cert.der())),
            ("ca.pem", ca_pem),
            ("cert.pem", pem("CERTIFICATE", server.der())),
            ("key.pem", pem("PRIVATE KEY", &key.serialize_der())),
            ("password", format!("{MAIL_PASSWORD}\n")),
        ] {
            std::fs::write(directory.path().join(name), text).expect("ours");
        }
        let (mut server, mut ports) = (Daemons::default(), Value::Null);
        let log = std::fs::File::create(directory.path().join("log")).expect("ours");
        let mut command = Command::new(python);
        server.start("receivers", command.args(["-c", include_str!("receivers.py")]).arg(directory.path()).stderr(log));
        wait_until("the receivers do not listen", TIMEOUT, || {
            let log = || std::fs::read_to_string(directory.path().join("log")).unwrap_or_default();
            let text = std::fs::read(directory.path().join("ports.json")).map_err(|_| log())?;
            ports = serde_json::from_slice(&text).expect("JSON");
            Ok(())
        });
        Some(Receivers { _server: server, directory, ports })
    }

    /// `HOST:PORT` of `starttls`, `implicit`, `plain` or `https`.
    pub fn address(&self, server: &str) -> String {
        format!("127.0.0.1:{}", self.ports[server])
    }

    pub fn path(&self, file: &str) -> String {
        format!("{}/{file}", self.directory.path().display())
    }

    /// Writes a file, and returns its path.
    pub fn file(&self, name: &str, text: &str) -> String {
        std::fs::write(self.path(name), text).expect("ours");
        self.path(name)
    }

    /// The options of `notify add email` that work.
    pub fn email_options(&self) -> String {
        format!(
            "--server {} --from ashlar@a.test --to ops@a.test --user ashlar --password-file {} --ca-file {}",
            self.address("starttls"),
            self.path("password"),
            self.path("ca.pem")
        )
    }

    /// The options of `notify add webhook` or `heartbeat` for this path of the HTTPS server.
    pub fn url_options(&self, path: &str) -> String {
        let url = self.file("url", &format!("https://{}{path}\n", self.address("https")));
        format!("--url-file {url} --ca-file {}", self.path("ca.pem"))
    }

    /// What has arrived by `mail`, or at the paths that begin with `/to`.
    pub fn received(&self, to: &str) -> Vec<Value> {
        let text = std::fs::read_to_string(self.path("received")).unwrap_or_default();
        let complete = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        complete.map(|line| serde_json::from_str::<Value>(line).expect("JSON")).filter(|it| it["to"] == to).collect()
    }

    /// Waits for a delivery that contains `part`, and returns the first.
    #[track_caller]
    pub fn wait_for(&self, to: &str, part: &str) -> Value {
        let find = || self.received(to).into_iter().find(|delivery| delivery.to_string().contains(part));
        wait_until(part, TIMEOUT, || find().ok_or_else(|| format!("{:#?}", self.received(to))))
    }
}

/// Mutes what a busy machine can cause in any cluster.
pub fn mute_noise(cluster: &Cluster) {
    for code in "DAEMON_STARVED DAEMON_CRASHING OSD_SLOW OSD_SLOW_LINK CLOCK_SKEW HOST_SPACE_LOW".split(' ') {
        cluster.ok(&["health", "mute", code]);
    }
}

/// Waits until no target has a message on its way, and the first knows of `open` problems.
pub fn wait_until_recorded(cluster: &Cluster, open: u64) {
    wait_until("a message is still on its way", TIMEOUT, || {
        let ran = cluster.run(&["notify", "list", "--json"]);
        let targets: Vec<Value> = serde_json::from_str(&ran.stdout).map_err(|_| ran.stderr)?;
        let is_recorded = targets[0]["open"] == open && targets.iter().all(|target| target["pending"] == false);
        if is_recorded { Ok(()) } else { Err(ran.stdout) }
    });
}

pub fn pem(label: &str, der: &[u8]) -> String {
    use base64::Engine;
    let text = base64::engine::general_purpose::STANDARD.encode(der);
    let lines = Vec::from_iter(text.as_bytes().chunks(64).map(String::from_utf8_lossy));
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n"))
}
