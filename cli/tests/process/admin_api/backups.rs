//! Backups in the administration API: tasks across instances and restarts, and the limits of tenants.

use super::client::{Client, GIB, NONE, Site, column};
use ashlar_test_kit::rest::ask;
use ashlar_test_kit::{Daemons, free_address, text, wait_until};
use rustix::fs::{CWD, Mode, mkfifoat};
use serde_json::{Value, json};
use std::fs;
use std::time::Duration;

/// Waits until the task has ended, checks its state, and returns its message.
#[track_caller]
pub fn ends(client: &Client, started: &Value, state: &str) -> String {
    let find = |all: &Value| all.as_array().unwrap().iter().find(|task| task["id"] == started["id"]).unwrap().clone();
    let task = find(&client.until("/protection-tasks", |all| !text(&find(all)["state"]).ends_with("ing")));
    assert_eq!(task["state"], state, "{task}");
    task["message"].as_str().unwrap_or_default().to_owned()
}

/// Starts another API instance, whose configuration is that of the first after `edit`.
fn instance(site: &Site, daemons: &mut Daemons, name: &str, edit: impl Fn(&mut toml::Table)) -> Client {
    let (dir, address) = (site.cluster.dir(), free_address());
    let first = fs::read_to_string(dir.join("api/config.toml")).unwrap();
    let mut config: toml::Table = first.replace(&site.openstack.instances[0], &address).parse().unwrap();
    edit(&mut config);
    let path = dir.join(format!("{name}.toml"));
    fs::write(&path, config.to_string()).unwrap();
    daemons.start(name, site.cluster.command(&["api", "--config"]).arg(path));
    wait_until(name, Duration::from_secs(60), || {
        ask(&address, "GET /healthcheck", "", "").map(drop).map_err(|error| error.to_string())
    });
    Client::new(&address).sign_in("operator")
}

/// Creates and backs up the volume `db`. Returns the backup's directory and its path in the API.
fn back_up_new_volume(site: &Site, admin: &Client) -> (String, String) {
    site.cli("volume create db --size 8MiB");
    site.cluster.with_disk("db", |disk| disk.must_write(0, &[7; 4096]));
    let started = admin.ok("POST /repository/backups", json!({"volumes": ["absent", "db"]}));
    assert!(ends(admin, &started, "failed").starts_with("1 of 2 failed: cannot back up absent"));
    let directory = text(&admin.get("/repository/volumes?search=DB")["items"][0]["id"]).to_owned();
    let list = format!("/repository/volumes/{directory}/backups");
    (directory, format!("{list}/{}", text(&admin.get(&list)["items"][0]["id"])))
}

fn restore(site: &Site, admin: &Client, backup: &str, name: &str) {
    ends(admin, &admin.ok(&format!("POST {backup}/restore"), json!({"name": name})), "done");
    assert!(site.cluster.with_disk(name, |disk| disk.must_read(0, 4096)) == vec![7_u8; 4096]);
}

#[test]
fn tasks_are_shared_and_limited_and_a_killed_restore_leaves_no_volume_that_looks_whole() {
    let site = Site::up(&["--osds", "1"]);
    let (admin, mut daemons) = (site.admin(), Daemons::default());
    let other = instance(&site, &mut daemons, "second", |_| {});
    let (directory, backup) = back_up_new_volume(&site, &admin);
    let (restoring, verifying) = (format!("POST {backup}/restore"), format!("POST {backup}/verify"));
    admin.refused(&restoring, json!({"name": "db"}), "conflict");
    admin.refused(&restoring, json!({"name": "a b"}), "invalid");
    admin.refused("POST /repository/backups", json!({"volumes": []}), "invalid");
    admin.refused("GET /repository/volumes/..%2Fapi/backups", NONE, "not_found");
    admin.refused(&format!("DELETE {}", &backup[..backup.len() - 1]), NONE, "not_found");

    // A FIFO in the place of the data makes its readers hang.
    let piece = crate::backups::largest_object(&site.cluster.dir().join("backups").join(&directory));
    let data = fs::read(&piece).unwrap();
    fs::remove_file(&piece).unwrap();
    mkfifoat(CWD, &piece, Mode::RWXU).unwrap();
    let stuck: Vec<Value> = (0..8).map(|_| other.ok(&verifying, NONE)).collect();
    admin.refused(&verifying, NONE, "limit");
    admin.refused(&format!("DELETE /protection-tasks/{}", text(&stuck[0]["id"])), NONE, "conflict");
    admin.ok(&format!("POST /protection-tasks/{}/cancel", text(&stuck[0]["id"])), NONE);
    ends(&admin, &stuck[0], "cancelled");
    assert!(site.cluster.ok(&["audit", "list"]).contains("Cancelled the task"));

    let killed = other.ok(&restoring, json!({"name": "copy"}));
    admin.until("/protection-tasks", |all| all[0]["id"] == killed["id"] && all[0]["progress"]["total"] != 0);
    admin.refused(&restoring, json!({"name": "copy"}), "conflict");
    daemons.kill("second");
    for task in stuck[1..].iter().chain([&killed]) {
        ends(&admin, task, "interrupted");
    }
    let names = column(&site.cli("volume list"), "name");
    assert!(names.len() == 2 && text(&names[1]).starts_with("unfinished-restore-copy"), "{names:?}");
    let trail = column(&site.cli("audit list"), "what");
    assert_eq!(trail.iter().filter(|what| text(what).contains("/restore/copy")).count(), 1, "{trail:?}");

    fs::remove_file(&piece).unwrap();
    assert!(ends(&admin, &admin.ok(&verifying, NONE), "failed").contains("is missing"));
    admin.until("/protection?search=lost", |page| page["items"][0]["id"] == "db");
    fs::write(&piece, data).unwrap();
    restore(&site, &admin, &backup, "copy");
    admin.until("/volumes", |page| column(&page["items"], "id") == ["copy", "db"]);

    site.cli("volume rename db old");
    site.cli("volume rename copy db");
    let list = format!("/repository/volumes/{directory}/backups");
    admin.until(&list, |page| page["items"][0]["original"] == "old");
}

#[test]
fn neither_a_locked_backup_nor_one_that_a_volume_reads_is_deleted() {
    let site = Site::up(&["--osds", "1"]);
    let (admin, mut daemons) = (site.admin(), Daemons::default());
    let (directory, backup) = back_up_new_volume(&site, &admin);
    let (list, id) = backup.rsplit_once('/').unwrap();
    site.cli(&format!("backup lock {id} --for 1h"));
    // A FIFO in the place of the data keeps the restore from ending.
    let piece = crate::backups::largest_object(&site.cluster.dir().join("backups").join(&directory));
    fs::remove_file(&piece).unwrap();
    mkfifoat(CWD, &piece, Mode::RWXU).unwrap();
    daemons.start("restore", &mut site.cluster.command(&["backup", "restore", id, "copy", "--instant"]));
    admin.until("/volumes", |page| column(&page["items"], "id").contains(&"copy".into()));
    admin.refused(&format!("DELETE {backup}"), NONE, "conflict");
    let pin = column(&admin.get(list)["items"], "id").into_iter().find(|listed| listed != id).unwrap();
    let message = ends(&admin, &admin.ok(&format!("DELETE {list}/{}", text(&pin)), NONE), "failed");
    assert!(message.contains("volume copy still reads it"), "{message}");
    assert_eq!(column(&admin.get(list)["items"], "id").len(), 2);
}

#[test]
fn an_encrypted_repository_works_and_a_wrong_or_missing_configuration_is_explained() {
    const PASSPHRASE: &str = "a passphrase for the vault";
    let site = Site::up(&["--osds", "1"]);
    let (plain, mut daemons) = (site.admin(), Daemons::default());
    let file = site.cluster.path("passphrase");
    fs::write(&file, PASSPHRASE).unwrap();
    site.cli(&format!("backup init --encrypt --passphrase-file {file}"));
    assert!(text(&plain.get("/repository")["error"]).contains("passphrase"));

    let admin = instance(&site, &mut daemons, "keyed", |config| {
        config.insert("backup_passphrase_file".into(), file.clone().into());
    });
    let (_, backup) = back_up_new_volume(&site, &admin);
    restore(&site, &admin, &backup, "copy");
    let status = admin.get("/repository");
    assert!(status["encrypted"] == true && status["error"].is_null(), "{status}");
    let shown = format!("{status}{}{}", admin.get("/protection-tasks"), site.cli("audit list"));
    assert!(!shown.contains(PASSPHRASE));

    let bare = instance(&site, &mut daemons, "bare", |config| drop(config.remove("backup_folder")));
    assert!(bare.get("/repository")["place"].is_null());
    bare.refused("POST /repository/backups", json!({"volumes": ["db"]}), "conflict");
}

#[test]
fn a_tenant_reaches_only_its_own_backups_and_volumes() {
    let site = Site::up(&["--osds", "1"]);
    let [owner, other] = ["shop", "blog"].map(|name| site.user(name, "member", Some(&site.project(name))));
    let [volume, foreign] = [&owner, &other].map(|it| it.create("POST /volumes", json!({"name": "db", "size": GIB})));
    other.refused(&format!("POST {volume}/backups"), json!({}), "not_found");
    let id = text(&owner.ok(&format!("POST {volume}/backups"), json!({}))["id"]).to_owned();
    owner.until("/backups", |page| page["items"][0]["state"] == "available");

    let restoring = format!("POST /backups/{id}/restore");
    other.refused(&restoring, json!({}), "not_found");
    other.refused(&format!("DELETE /backups/{id}"), NONE, "not_found");
    owner.refused(&restoring, json!({"overwrite": foreign.trim_start_matches("/volumes/")}), "not_found");
    assert_eq!(owner.create(&restoring, json!({"overwrite": volume.trim_start_matches("/volumes/")})), volume);

    let admin = site.admin();
    let stored = admin.get("/repository/volumes")["items"][0].take();
    assert_eq!(stored["name"], "shop/db");
    let path = format!("/repository/volumes/{}/backups/{id}", text(&stored["id"]));
    ends(&admin, &admin.ok(&format!("POST {path}/verify"), NONE), "done");
    admin.refused(&format!("DELETE {path}"), NONE, "conflict");
}
