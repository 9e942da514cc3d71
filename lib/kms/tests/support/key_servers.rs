//! Starts a real Vault and a real PyKMIP server on loopback. `tests/kms/run` installs both.
//!
//! The process tests include this file too.

#![allow(dead_code, reason = "each test binary uses a part")]

use ashlar_types::encryption::{KmipStore, VaultStore};
use base64::Engine;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair};
use rustix::process::{Pid, Signal, WaitOptions, kill_process_group, waitpid};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// All that Ashlar needs, for the mount `transit`.
pub const MINIMAL_POLICY: &str = r#"
path "transit/keys/ashlar-*"    { capabilities = ["read", "update", "delete"] }
path "transit/encrypt/ashlar-*" { capabilities = ["update"] }
path "transit/decrypt/ashlar-*" { capabilities = ["update"] }
path "transit/keys"             { capabilities = ["list"] }
path "auth/token/lookup-self"   { capabilities = ["read"] }
"#;
pub const ROOT_TOKEN: &str = "test-root-token";

const TIMEOUT: Duration = Duration::from_secs(120);
const LOG: &str = "server.log";

/// Vault in development mode, with a transit engine at `transit`. It keeps its keys in memory.
#[derive(Debug)]
pub struct Vault {
    pub process: Process,
    directory: TempDir,
    port: u16,
    tls_port: u16,
}

impl Vault {
    /// Returns `None`, and reports the test as skipped, unless `ASHLAR_TEST_VAULT` names the program.
    pub fn start() -> Option<Vault> {
        let program = program("ASHLAR_TEST_VAULT")?;
        let directory = tempfile::tempdir().unwrap();
        let home = directory.path();
        write_certificates(home);
        let (process, [port, tls_port]) = Process::start::<2>(home, "Root Token:", |[port, tls_port]| {
            let listener = json!({
                "address": format!("127.0.0.1:{tls_port}"),
                "tls_cert_file": home.join("server.pem"),
                "tls_key_file": home.join("server.key"),
            });
            let config = json!({"disable_clustering": true, "listener": [{"tcp": listener}]});
            fs::write(home.join("vault.json"), config.to_string()).unwrap();
            let mut command = Command::new(&program);
            command.args(["server", "-dev", "-dev-no-store-token", "-config=vault.json"]);
            command
                .arg(format!("-dev-root-token-id={ROOT_TOKEN}"))
                .arg(format!("-dev-listen-address=127.0.0.1:{port}"));
            command
        });
        let vault = Vault { process, directory, port, tls_port };
        vault.request("POST", "sys/mounts/transit", json!({"type": "transit"}));
        vault.request("PUT", "sys/policies/acl/ashlar", json!({"policy": MINIMAL_POLICY}));
        vault.renew_token();
        Some(vault)
    }

    /// The store over HTTPS. Its token has only [`MINIMAL_POLICY`].
    pub fn store(&self) -> VaultStore {
        VaultStore {
            url: format!("https://127.0.0.1:{}", self.tls_port),
            mount: "transit".to_owned(),
            namespace: None,
            token_file: self.path("token"),
            ca_file: Some(self.path("ca.pem")),
        }
    }

    /// The same store over HTTP.
    pub fn plain_store(&self) -> VaultStore {
        VaultStore { url: format!("http://127.0.0.1:{}", self.port), ca_file: None, ..self.store() }
    }

    /// A file in the server's directory. `other-ca.pem` is a CA that has not signed its certificate.
    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Replaces the token file with a new token, as Vault Agent does.
    pub fn renew_token(&self) {
        let reply =
            self.request("POST", "auth/token/create", json!({"policies": ["ashlar"], "no_default_policy": true}));
        fs::write(self.path("token.new"), reply["auth"]["client_token"].as_str().unwrap()).unwrap();
        fs::rename(self.path("token.new"), self.path("token")).unwrap();
    }

    pub fn revoke_token(&self) {
        self.request("POST", "auth/token/revoke", json!({"token": fs::read_to_string(self.path("token")).unwrap()}));
    }

    pub fn seal(&self) {
        self.request("PUT", "sys/seal", json!({}));
    }

    pub fn unseal(&self) {
        let log = fs::read_to_string(self.path(LOG)).unwrap();
        let key = log.split_once("Unseal Key:").and_then(|(_, rest)| rest.split_whitespace().next()).unwrap();
        assert_eq!(self.request("PUT", "sys/unseal", json!({"key": key}))["sealed"], false);
    }

    /// The names of the master keys in `transit`, without the clusters' markers. It must have had a key.
    pub fn keys(&self) -> Vec<String> {
        let reply = self.request("LIST", "transit/keys", json!({}));
        let names = reply["data"]["keys"].as_array().unwrap().iter().filter_map(Value::as_str);
        names.filter(|name| !name.ends_with("-marker")).map(str::to_owned).collect()
    }

    /// Deletes a key as Vault's administrator would.
    pub fn delete_key(&self, name: &str) {
        self.request("POST", &format!("transit/keys/{name}/config"), json!({"deletion_allowed": true}));
        self.request("DELETE", &format!("transit/keys/{name}"), json!({}));
    }

    /// Sends a request to `/v1/PATH` with the root token. It must succeed.
    pub fn request(&self, method: &str, path: &str, body: Value) -> Value {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        let body = body.to_string();
        let headers = format!("X-Vault-Token: {ROOT_TOKEN}\r\nContent-Length: {}", body.len());
        stream.write_all(format!("{method} /v1/{path} HTTP/1.0\r\n{headers}\r\n\r\n{body}").as_bytes()).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        assert!(response.starts_with("HTTP/1.0 2"), "{method} {path}: {response}");
        serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap_or_default()
    }
}

/// PyKMIP's server. It shows each client only the keys that this client has created.
#[derive(Debug)]
pub struct PyKmip {
    pub process: Process,
    directory: TempDir,
    port: u16,
    python: PathBuf,
}

impl PyKmip {
    /// Returns `None`, and reports the test as skipped, unless `ASHLAR_TEST_PYKMIP` names the program.
    pub fn start() -> Option<PyKmip> {
        let program = program("ASHLAR_TEST_PYKMIP")?;
        let directory = tempfile::tempdir().unwrap();
        let home = directory.path();
        write_certificates(home);
        fs::create_dir(home.join("policies")).unwrap();
        let (process, [port]) = Process::start::<1>(home, "Starting connection service", |[port]| {
            let at = home.display();
            let config = format!(
                "[server]\nhostname=127.0.0.1\nport={port}\nauth_suite=TLS1.2\nenable_tls_client_auth=True\n\
                 certificate_path={at}/server.pem\nkey_path={at}/server.key\nca_path={at}/ca.pem\n\
                 policy_path={at}/policies\ndatabase_path={at}/keys.db\n"
            );
            fs::write(home.join("server.conf"), config).unwrap();
            let mut command = Command::new(&program);
            command.arg("-f").arg(home.join("server.conf")).arg("-l").arg(home.join(LOG));
            command
        });
        Some(PyKmip { process, directory, port, python: program.with_file_name("python") })
    }

    pub fn store(&self) -> KmipStore {
        self.store_of("client")
    }

    /// The store as another client sees it: `second-client`, or `other-client`, whose CA the server does not trust.
    pub fn store_of(&self, client: &str) -> KmipStore {
        KmipStore {
            address: format!("127.0.0.1:{}", self.port),
            certificate_file: self.path(&format!("{client}.pem")),
            key_file: self.path(&format!("{client}.key")),
            ca_file: self.path("ca.pem"),
        }
    }

    /// A file in the server's directory. `other-ca.pem` is a CA that has not signed its certificate.
    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// The names of the master keys, without the clusters' markers.
    pub fn keys(&self) -> Vec<String> {
        self.client("print(*sorted(ids))")
            .split_whitespace()
            .filter(|name| !name.ends_with("-marker"))
            .map(str::to_owned)
            .collect()
    }

    pub fn revoke_key(&self, name: &str) {
        self.client(&format!("client.revoke(enums.RevocationReasonCode.SUPERSEDED, ids['{name}'])"));
    }

    /// Revokes and destroys an active key, as the server's administrator would.
    pub fn delete_key(&self, name: &str) {
        self.revoke_key(name);
        self.client(&format!("client.destroy(ids['{name}'])"));
    }

    /// Runs Python with PyKMIP's own `client` and the keys' `ids` by name, and returns what it prints.
    pub fn client(&self, statement: &str) -> String {
        let script = format!(
            "from kmip import enums\nfrom kmip.pie.client import ProxyKmipClient\n\
             client = ProxyKmipClient('127.0.0.1', {}, 'client.pem', 'client.key', 'ca.pem')\nclient.open()\n\
             name = lambda id: client.get_attributes(id, ['Name'])[1][0].attribute_value.name_value.value\n\
             ids = {{name(id): id for id in client.locate()}}\n{statement}",
            self.port
        );
        let output = Command::new(&self.python).current_dir(&self.directory).args(["-c", &script]).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }
}

/// A server and its children, which are killed when this is dropped.
#[derive(Debug)]
pub struct Process(Option<Child>);

impl Process {
    /// Waits until the log shows `ready`. It tries other ports if the server exits, since a free port can be taken.
    fn start<const N: usize>(home: &Path, ready: &str, command: impl Fn([u16; N]) -> Command) -> (Process, [u16; N]) {
        let log = || fs::read_to_string(home.join(LOG)).unwrap();
        let deadline = Instant::now() + TIMEOUT;
        for _ in 0..5 {
            let ports = [(); N].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
            let ports = ports.map(|listener| listener.local_addr().unwrap().port());
            fs::write(home.join(LOG), "").unwrap();
            let output = || File::options().append(true).open(home.join(LOG)).unwrap();
            let mut command = command(ports);
            command.env_clear().env("HOME", home).env("TMPDIR", home).current_dir(home).process_group(0);
            let child = command.stdin(Stdio::null()).stdout(output()).stderr(output()).spawn().unwrap();
            let mut process = Process(Some(child));
            while process.0.as_mut().unwrap().try_wait().unwrap().is_none() {
                if log().contains(ready) {
                    return (process, ports);
                }
                assert!(Instant::now() < deadline, "the server did not start: {}", log());
                std::thread::sleep(Duration::from_millis(50));
            }
        }
        panic!("the server exited: {}", log());
    }

    /// Stops a running server. It then accepts connections, but does not respond.
    pub fn pause(&self) {
        self.signal(Signal::STOP);
        // Until all its threads have stopped, it could still answer a request.
        waitpid(Some(Pid::from_child(self.0.as_ref().unwrap())), WaitOptions::UNTRACED).unwrap();
    }

    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    pub fn kill(&mut self) {
        self.signal(Signal::KILL);
        if let Some(mut child) = self.0.take() {
            child.wait().unwrap();
        }
    }

    fn signal(&self, signal: Signal) {
        if let Some(child) = &self.0 {
            // It fails only if the server has already exited.
            let _ = kill_process_group(Pid::from_child(child), signal);
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

fn program(variable: &str) -> Option<PathBuf> {
    let program = std::env::var_os(variable).map(PathBuf::from);
    if program.is_none() {
        let test = std::thread::current().name().unwrap_or("a test").to_owned();
        // The test harness would hide the output of `eprintln!`.
        writeln!(std::io::stderr(), "SKIPPED {test}: {variable} is not set; tests/kms/run sets it")
            .expect("stderr is open");
    }
    program
}

/// Writes `NAME.pem` for two CAs, and `NAME.pem` and `NAME.key` for the certificates that they sign.
fn write_certificates(directory: &Path) {
    let write = |file: String, label: &str, der: &[u8]| {
        let lines = der.chunks(48).map(|bytes| base64::engine::general_purpose::STANDARD.encode(bytes) + "\n");
        let text = format!("-----BEGIN {label}-----\n{}-----END {label}-----\n", lines.collect::<String>());
        fs::write(directory.join(file), text).unwrap();
    };
    let named = |name: &str| {
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params
    };
    for (ca, names) in [("ca", &["server", "client", "second-client"][..]), ("other-ca", &["other-client"])] {
        let mut params = named(ca);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        write(format!("{ca}.pem"), "CERTIFICATE", issuer.der());
        for name in names {
            let (mut params, key) = (named(name), KeyPair::generate().unwrap());
            params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
            write(format!("{name}.pem"), "CERTIFICATE", params.signed_by(&key, &issuer).unwrap().der());
            write(format!("{name}.key"), "PRIVATE KEY", &key.serialize_der());
        }
    }
}
