//! `ashlar support-bundle` holds state and logs, and no secret.

use ashlar_test_kit::rest::sign_in;
use ashlar_test_kit::{Cluster, run_ok};
use serde_json::{Value, json};
use std::fs;
use std::io::Write;
use std::os::unix::fs::{MetadataExt, symlink};
use std::process::Command;

fn append(cluster: &Cluster, name: &str, text: &str) {
    let mut file = fs::File::options().create(true).append(true).open(cluster.dir().join(name)).expect(name);
    file.write_all(format!("{text}\n").as_bytes()).expect(name);
}

fn bundle_path(cluster: &Cluster) -> String {
    format!("{}/bundle.tar.gz", cluster.dir().display())
}

fn extract(bundle: &str, name: &str) -> String {
    run_ok(Command::new("tar").args(["-xzOf", bundle, "--wildcards", &format!("*/{name}")]))
}

/// The lines of all private keys, the master key and the administrator's password.
fn secrets_in_files(cluster: &Cluster) -> Vec<String> {
    let mut secrets = Vec::new();
    for entry in fs::read_dir(cluster.dir().join("credentials")).expect("ours") {
        let text = fs::read_to_string(entry.expect("listed").path()).expect("text");
        let key = text.lines().skip_while(|line| !line.contains("PRIVATE KEY")).skip(1);
        secrets.extend(key.take_while(|line| !line.starts_with("-----")).map(str::to_owned));
    }
    assert!(secrets.len() >= 6, "the CA and each role have a key");
    let openrc = cluster.read("openrc");
    let password = openrc.lines().find_map(|line| line.strip_prefix("export OS_PASSWORD=")).expect("a password");
    secrets.extend([password.to_owned(), cluster.read("master-key").trim().to_owned()]);
    secrets
}

/// Creates the secrets that only the cluster knows: CHAP secrets, an API token and a guest's data.
fn secrets_in_use(cluster: &Cluster) -> Vec<String> {
    let data = "a guest's secret";
    let mut nbd = cluster.volume("ledger", "64MiB").connect();
    nbd.must_write(0, data.repeat(256).as_bytes());
    cluster.ok(&["volume", "create", "lun", "--size", "64MiB"]);
    let target = cluster.json(&["volume", "attach", "lun", "--iscsi", "--chap", "host", "--chap-mutual", "target"]);
    let (head, _) = sign_in(cluster).expect("the API answers");
    let token = head.lines().find_map(|line| line.strip_prefix("x-subject-token: "));
    let secrets = [Some(data), token, target["chap_secret"].as_str(), target["chap_mutual_secret"].as_str()];
    secrets.map(|secret| secret.expect("issued").to_owned()).to_vec()
}

/// Configures external services, which the running API never contacts. Returns the secrets in their files.
fn secrets_of_services(cluster: &Cluster) -> Vec<String> {
    let dir = cluster.dir().display();
    append(cluster, "s3", "[default]\naws_access_key_id = planted-s3-id\naws_secret_access_key = planted-s3-key");
    append(cluster, "keystone", "planted keystone pass");
    append(cluster, "chap", "planted-discovery");
    append(cluster, "gateway/config.toml", &format!("[iscsi.discovery]\nuser = 'u'\nsecret_file = '{dir}/chap'"));
    let api = cluster.read("api/config.toml").replace("\nbackup_folder", "\n#").replace("\nopenrc", "\n#");
    let services = format!(
        "# planted-comment\n[backup_s3]\nurl = 's3://b'\nendpoint = 'https://u:planted-url@s3.invalid'\n\
         credentials_file = '{dir}/s3'\n[keystone]\nurl = 'https://keystone.invalid/v3'\nusername = 'u'\n\
         password_file = '{dir}/keystone'\n"
    );
    fs::write(cluster.dir().join("api/config.toml"), api + &services).expect("ours");
    ["planted-s3-id", "planted-s3-key", "planted keystone pass", "planted-discovery"].map(str::to_owned).to_vec()
}

#[test]
fn a_bundle_holds_no_secret_even_if_a_log_does() {
    let cluster = Cluster::up(&["--osds", "1"]);
    let in_use = secrets_in_use(&cluster);
    let join_token = cluster.ok(&["host", "add", "h2", "--roles", "osd"]).trim().to_owned();
    let leaked = [secrets_in_files(&cluster), secrets_of_services(&cluster), vec![join_token]].concat();
    for secret in &leaked {
        append(&cluster, "logs/api.log", &format!("leaked <{secret}>"));
    }
    append(&cluster, "logs/notes.txt", "planted-note");
    cluster.ok(&["volume", "label", "ledger", "db_password=planted-label"]);

    let bundle = bundle_path(&cluster);
    assert_eq!(cluster.json(&["support-bundle", &bundle])["missing"], json!({}));
    let everything = run_ok(Command::new("gzip").args(["-dc", &bundle]));
    for secret in leaked.iter().chain(&in_use).map(String::as_str).chain(["planted", "PRIVATE KEY"]) {
        assert_eq!(everything.lines().find(|line| line.contains(secret)), None, "{secret}");
    }
    assert_eq!(extract(&bundle, "logs/api.log").matches("leaked <[redacted]>").count(), leaked.len());
    assert!(extract(&bundle, "config/api.toml").contains("https://[redacted]@s3.invalid"));
    let volumes: Value = serde_json::from_str(&extract(&bundle, "state/volumes.json")).expect("JSON");
    assert_eq!(volumes[0]["name"], "ledger");
    assert_eq!(fs::metadata(&bundle).expect("written").mode() & 0o777, 0o600);
}

#[test]
fn a_broken_cluster_gives_a_bounded_bundle_and_nothing_is_overwritten() {
    let cluster = Cluster::up(&["--osds", "1"]);
    cluster.ok(&["down"]);
    append(&cluster, "cluster.toml", "not TOML");
    append(&cluster, "osd.1/config.toml", "not TOML");
    append(&cluster, "logs/osd.1.log", &format!("{}the end", "an old line\n".repeat(500_000)));
    symlink(cluster.dir().join("openrc"), cluster.dir().join("logs/link.log")).expect("ours");

    let bundle = bundle_path(&cluster);
    let result = cluster.json(&["support-bundle", &bundle]);
    for name in ["state/osds.json", "config/osd.1.toml", "logs/link.log"] {
        assert!(result["missing"][name].is_string(), "{name}: {result}");
    }
    assert!(extract(&bundle, "config/mds.1.toml").contains("data_dir"));
    assert!(extract(&bundle, "state/doctor.json").contains("cluster.toml"));
    let log = extract(&bundle, "logs/osd.1.log");
    assert!(log.len() <= 4 << 20 && log.starts_with("an old line\n") && log.ends_with("the end\n"));

    let before = fs::read(&bundle).expect("written");
    cluster.refuses(&["support-bundle", &bundle], "already exists");
    cluster.refuses(&["support-bundle", &format!("{bundle}/below")], "cannot write");
    assert_eq!(fs::read(&bundle).expect("kept"), before);
}
