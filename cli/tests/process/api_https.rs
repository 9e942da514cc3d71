//! The volume API over HTTPS, verified by curl, Python and `ashlar --api`.

use ashlar_test_kit::{
    Cluster, Daemons, Ran, binary, free_address, free_port, missing, run, run_ok, says, wait_for_text, wait_until,
};
use ashlar_trust::{Credentials, HttpsNames, Key, Role};
use ashlar_wire_control::{ControlClient, ControlClientError};
use std::fs;
use std::io::Read;
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);
const CLUSTER_CA: &str = "credentials/ca.crt";
const NEW_EC_KEY: &str = "ecparam -name prime256v1 -genkey";

/// Prints the serial number of the server's certificate, with the checks that Python 3.13 makes by default.
const STRICT_CLIENT: &str = "
import socket, ssl, sys
context = ssl.create_default_context(cafile=sys.argv[1])
context.verify_flags |= ssl.VERIFY_X509_STRICT
connection = socket.create_connection(('127.0.0.1', int(sys.argv[2])), 60)
print(context.wrap_socket(connection, server_hostname=sys.argv[3]).getpeercert()['serialNumber'])
";

struct Host {
    daemons: Daemons,
    cli: Cluster,
    mds: String,
    port: u16,
}

impl Host {
    fn new(mds: String) -> Host {
        let host = Host { daemons: Daemons::default(), cli: Cluster::nothing(), mds, port: free_port() };
        fs::create_dir(host.path("logs")).expect("created");
        host
    }

    /// Creates a cluster without starting a daemon.
    fn first(options: &[&str]) -> Host {
        let host = Host::new(free_address());
        host.cli.ok(&[&["init", "--address", &host.mds, "--name", "h1", "--dir", host.dir()], options].concat());
        host
    }

    fn add_api_host(&self) -> Host {
        let host = Host::new(self.mds.clone());
        let token = self.cli.ok(&["host", "add", "h2", "--roles", "api"]);
        host.cli.ok(&["join", token.trim(), "--dir", host.dir()]);
        assert!(!host.path("credentials/authority.pem").exists());
        host
    }

    fn dir(&self) -> &str {
        self.cli.dir().to_str().expect("UTF-8")
    }

    fn path(&self, file: &str) -> PathBuf {
        self.cli.dir().join(file)
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.path(file)).expect(file)
    }

    /// Atomically replaces `file` with the concatenation of `parts`.
    fn install(&self, file: &str, parts: &[&str]) {
        fs::write(self.path("staged"), parts.iter().map(|part| self.read(part)).collect::<String>()).expect("written");
        fs::rename(self.path("staged"), self.path(file)).expect("renamed");
    }

    fn configure_api(&self, tls: &str) {
        let Host { port, mds, .. } = self;
        let text = format!(
            "listen = '127.0.0.1:{port}'\nmds = ['{mds}']\ncredentials = '$DIR/credentials/api.pem'\n\
             openrc = '$DIR/openrc'\n{tls}"
        );
        fs::write(self.path("api.toml"), text.replace("$DIR", self.dir())).expect("written");
    }

    fn start(&mut self, daemon: &str) {
        let log = fs::File::create(self.path(&format!("logs/{daemon}"))).expect("created");
        let mut command = self.cli.command(&[daemon, "--config"]);
        self.daemons.start(daemon, command.arg(self.path(&format!("{daemon}.toml"))).stderr(log));
    }

    fn start_api(&mut self, tls: &str) {
        self.configure_api(tls);
        self.start("api");
        self.wait_for_log("serving the volume API");
    }

    fn wait_for_log(&self, text: &str) {
        wait_for_text(self.path("logs/api"), text, TIMEOUT);
    }

    fn curl(&self, scheme: &str, path: &str, options: &[&str]) -> Ran {
        let mut curl = Command::new("curl");
        curl.current_dir(self.dir()).args(["-sS", "--noproxy", "*", "--max-time", "60"]).args(options);
        run(curl.arg(format!("{scheme}://127.0.0.1:{}{path}", self.port)))
    }

    fn is_trusted_by(&self, ca_file: &str) -> bool {
        self.curl("https", "/healthcheck", &["--cacert", ca_file]).stdout == "OK"
    }

    fn verify_strictly(&self, name: &str) -> Ran {
        let arguments = ["-c", STRICT_CLIENT, CLUSTER_CA, &self.port.to_string(), name];
        run(Command::new("python3").current_dir(self.dir()).args(arguments))
    }

    /// Signs in with the openrc and follows the catalog.
    fn assert_openrc_works(&self) {
        let script = r#". ./openrc && "$0" --api volume list --json"#;
        let volumes = run_ok(Command::new("sh").current_dir(self.dir()).env_clear().args(["-c", script]).arg(binary()));
        assert_eq!(volumes.trim(), "[]");
    }

    fn openssl(&self, arguments: &str) {
        run_ok(Command::new("openssl").current_dir(self.dir()).args(arguments.split(' ')));
    }

    /// Creates `NAME.key` with the openssl command `new_key`, and `NAME.crt` under the CAs `NAME.sub` and `NAME.root`.
    fn create_chain(&self, name: &str, new_key: &str) {
        let ca = "req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256";
        self.openssl(&format!("{ca} -subj /CN=root -keyout root.key -out {name}.root"));
        self.openssl(&format!("{ca} -subj /CN=sub -keyout sub.key -out {name}.sub -CA {name}.root -CAkey root.key"));
        self.openssl(&format!("{new_key} -out {name}.key"));
        self.openssl(&format!(
            "req -x509 -subj /CN=api -key {name}.key -out {name}.crt -CA {name}.sub -CAkey sub.key \
             -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
        ));
    }
}

#[test]
fn a_host_without_the_ca_key_switches_to_https_and_back() {
    if missing("a_host_without_the_ca_key_switches_to_https_and_back", &["curl", "python3"]) {
        return;
    }
    let mut first = Host::first(&[]);
    first.start("mds");
    let mut host = first.add_api_host();
    host.start_api("");
    let original = host.read("openrc");
    host.daemons.kill("api");
    host.start_api("tls.names = ['api.test']");

    let mut stalled = TcpStream::connect(("127.0.0.1", host.port)).expect("connected");
    for version in ["1.2", "1.3"] {
        let reply = host.curl("https", "/", &["--cacert", CLUSTER_CA, "--tls-max", version]);
        says(&reply.stdout, &format!("https://127.0.0.1:{}/v3", host.port));
    }
    for (name, is_valid) in [("127.0.0.1", true), ("localhost", true), ("api.test", true), ("other.test", false)] {
        let client = host.verify_strictly(name);
        assert_eq!(client.ok, is_valid, "{name}: {}", client.stderr);
    }
    host.assert_openrc_works();
    assert!(!host.read(CLUSTER_CA).contains("PRIVATE"));
    says(&host.curl("http", "/identity/v3", &[]).stdout, "This port serves HTTPS");
    assert_eq!(host.curl("http", "/healthcheck", &[]).stdout, "OK");
    stalled.set_read_timeout(Some(TIMEOUT)).expect("set");
    assert_eq!(stalled.read(&mut [0]).expect("the server closes a stalled handshake"), 0);

    host.daemons.kill("api");
    host.start_api("");
    assert_eq!(host.read("openrc"), original);
    host.assert_openrc_works();
}

#[test]
fn the_certificate_from_the_cluster_is_renewed() {
    if missing("the_certificate_from_the_cluster_is_renewed", &["python3"]) {
        return;
    }
    let mut first = Host::first(&["--certificate-lifetime", "30s"]);
    first.start("mds");
    let mut host = first.add_api_host();
    host.start_api("[tls]");
    let before = host.verify_strictly("127.0.0.1");
    assert!(before.ok, "{before:?}");
    host.wait_for_log("renewed the HTTPS certificate");
    wait_until("a new certificate is served", TIMEOUT, || {
        let now = host.verify_strictly("127.0.0.1");
        if now.ok && now.stdout != before.stdout { Ok(()) } else { Err(format!("{now:?}")) }
    });
}

#[test]
fn only_the_api_and_admin_roles_get_an_https_certificate() {
    let mut host = Host::first(&[]);
    host.start("mds");
    let (key, names) = (Key::generate().expect("a key"), HttpsNames::new(["api.test"]).expect("a name"));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    for role in Role::ALL {
        let credentials = Credentials::load(&host.path(&format!("credentials/{role}.pem"))).expect("credentials");
        let reply = runtime.block_on(async {
            ControlClient::with_credentials([host.mds.clone()], Some(credentials))?
                .https_certificate(&key, &names)
                .await
        });
        match role {
            Role::Api | Role::Admin => assert!(reply.is_ok(), "{role}: {reply:?}"),
            _ => assert!(matches!(reply, Err(ControlClientError::Denied { .. })), "{role}: {reply:?}"),
        }
    }
}

#[test]
fn a_given_certificate_is_reloaded_once_its_key_matches() {
    if missing("a_given_certificate_is_reloaded_once_its_key_matches", &["curl", "openssl"]) {
        return;
    }
    let mut host = Host::first(&[]);
    host.start("mds");
    host.create_chain("old", "genrsa -traditional");
    host.create_chain("new", NEW_EC_KEY);
    host.install("api.crt", &["old.crt", "old.sub"]);
    host.install("api.key", &["old.key"]);
    host.start_api("[tls]\ncertificate = '$DIR/api.crt'\nkey = '$DIR/api.key'\nca_file = '$DIR/old.root'");
    host.assert_openrc_works();

    host.install("api.crt", &["new.root", "new.sub", "new.crt"]);
    host.wait_for_log("does not match");
    // Lets the server read the mismatched pair again, which must not be logged again.
    std::thread::sleep(Duration::from_millis(2500));
    assert!(host.is_trusted_by("old.root"));
    host.install("api.key", &["new.key"]);
    host.wait_for_log("reloaded the HTTPS certificate");
    assert!(host.is_trusted_by("new.root") && !host.is_trusted_by("old.root"));
    assert_eq!(host.read("logs/api").matches("cannot reload").count(), 1);

    host.daemons.kill("api");
    host.openssl("pkey -in new.key -out pkcs8.key");
    host.install("combined.pem", &["pkcs8.key", "new.crt", "new.sub"]);
    host.start_api("[tls]\ncertificate = '$DIR/combined.pem'\nca_file = '$DIR/new.root'");
    host.assert_openrc_works();
}

#[test]
fn a_bad_certificate_fails_the_start_without_waiting_for_the_cluster() {
    if missing("a_bad_certificate_fails_the_start_without_waiting_for_the_cluster", &["openssl"]) {
        return;
    }
    let host = Host::first(&[]);
    host.create_chain("api", NEW_EC_KEY);
    host.openssl("pkey -in api.key -aes256 -passout pass:secret -out pkcs8.key");
    host.openssl("ec -in api.key -aes256 -passout pass:secret -out sec1.key");
    host.openssl("x509 -in api.crt -outform DER -out api.der");
    host.openssl("genrsa -out short.key 1024");
    for (certificate, key, cause) in [
        ("absent.crt", "api.key", "absent.crt: No such file"),
        ("api.key", "api.crt", "no -----BEGIN PRIVATE KEY----- line"),
        ("api.der", "api.key", "not PEM"),
        ("api.crt", "root.key", "does not match"),
        ("api.crt", "pkcs8.key", "is encrypted"),
        ("api.crt", "sec1.key", "is encrypted"),
        ("api.crt", "short.key", "RSA of 2048"),
    ] {
        host.configure_api(&format!("[tls]\ncertificate = '$DIR/{certificate}'\nkey = '$DIR/{key}'"));
        let config = format!("{}/api.toml", host.dir());
        host.cli.refuses(&["api", "--config", &config, "--log", "warn"], cause);
    }
    assert!(!host.path("openrc").exists());
}
