//! The order of steps, against a model of the host's programs that edits a directory in place of sysfs.

use super::*;
use std::fs;
use std::sync::Arc;
use tempfile::TempDir;
use tonic::Code;

const TARGET: &str = "iqn.2026-12.io.ashlar:0123456789abcdef:volume-17";
const WWID: &str = "3602a541789abcdef0000000000000011";
const SECRET: &str = "0123secret";

/// Portal `a` gives the disk `sda`. The files `down-a`, `busy`, `race` and `broken` inject faults.
#[derive(Clone, Debug)]
struct Model(Arc<TempDir>);

impl Model {
    fn path(&self, file: &str) -> PathBuf {
        self.0.path().join(file)
    }

    fn has(&self, file: &str) -> bool {
        self.path(file).exists()
    }

    fn put(&self, file: &str, text: &str) {
        fs::create_dir_all(self.path(file).parent().unwrap()).unwrap();
        fs::write(self.path(file), format!("{text}\n")).unwrap();
    }

    /// Like open-iscsi, this takes the last line of a setting.
    fn secret(&self, portal: &str) -> Option<String> {
        let text = fs::read_to_string(self.path(&record(portal))).unwrap();
        text.lines().rev().find_map(|line| line.strip_prefix("node.session.auth.password = ")).map(str::to_owned)
    }

    fn create_map(&self) {
        self.put("block/dm-0/dm/uuid", &format!("mpath-{WWID}"));
        self.put("block/dm-0/dm/name", "mpatha");
        self.put("block/dm-0/size", "8");
    }

    fn add_path(&self, disk: &str) {
        if self.has("wwids") {
            self.create_map();
            self.put(&format!("block/{disk}/holders/dm-0"), "");
        }
    }

    fn iscsiadm(&self, arguments: &[&str]) -> i32 {
        match arguments {
            _ if self.has("broken") || fs::remove_file(self.path("race")).is_ok() => return ISCSI_ERR_IDBM,
            ["-p", portal, "-o", "new"] => self.put(&record(portal), "# END RECORD"),
            ["-p", portal, ..] if !self.has(&record(portal)) => return ISCSI_ERR_NO_OBJS_FOUND,
            ["-p", _] | ["-p", _, "-o", "update", ..] => {}
            ["-p", portal, "--login"] if self.has(&format!("down-{portal}")) => return 8,
            ["-p", portal, "--login"] if self.has(&format!("block/sd{portal}")) => return ISCSI_ERR_SESS_EXISTS,
            ["-p", portal, "--login"] => {
                assert_eq!(self.secret(portal).as_deref(), Some(SECRET));
                let session = format!("class/iscsi_session/session{portal}");
                self.put(&format!("{session}/targetname"), TARGET);
                self.put(&format!("{session}/state"), "LOGGED_IN");
                self.put(&format!("{session}/device/target2:0:0/2:0:0:0/block/sd{portal}"), "");
                self.put(&format!("block/sd{portal}/size"), "8");
                self.put(&format!("block/sd{portal}/device/rescan"), "");
                self.add_path(&format!("sd{portal}"));
            }
            ["--logout"] => {
                assert!(!self.has("block/dm-0"), "the paths were removed under their map");
                fs::remove_dir_all(self.path("class")).unwrap();
                self.create_map();
            }
            ["-o", "delete"] => return fs::remove_dir_all(self.path("nodes")).map_or(ISCSI_ERR_NO_OBJS_FOUND, |()| 0),
            other => panic!("{other:?}"),
        }
        0
    }
}

/// The portals have one of open-iscsi's two layouts each.
fn record(portal: &str) -> String {
    format!("nodes/{TARGET}/{portal},3260{}", if portal == "a" { "" } else { ",1/default" })
}

impl Programs for Model {
    fn run(&self, command: &[&str], tolerated: &[i32]) -> Result<i32> {
        assert!(!command.concat().contains(SECRET), "{command:?}");
        let mut code = 0;
        match command {
            ["iscsiadm", "-m", "node", "-T", TARGET, rest @ ..] => code = self.iscsiadm(rest),
            ["multipath", "-a", WWID] => self.put("wwids", ""),
            ["multipath", "-w", WWID] => code = fs::remove_file(self.path("wwids")).map_or(MULTIPATH_FAILED, |()| 0),
            ["multipath", "-f", "mpatha"] if self.has("busy") => code = MULTIPATH_FAILED,
            ["multipath", "-f", "mpatha"] => fs::remove_dir_all(self.path("block/dm-0")).unwrap(),
            ["multipathd", "add", "path", disk] => self.add_path(disk),
            ["multipathd", "resize", "map", "mpatha"] => self.put("block/dm-0/size", "16"),
            ["multipathd", "disablequeueing", "map", "mpatha"] => {}
            other => panic!("{other:?}"),
        }
        if code == 0 || tolerated.contains(&code) { Ok(code) } else { Err(Status::internal("failed")) }
    }
}

fn host(uses_multipath: bool) -> (Model, Iscsi, Connection) {
    let model = Model(Arc::new(TempDir::new().unwrap()));
    let iscsi = Iscsi {
        programs: Box::new(model.clone()),
        sysfs: Sysfs(model.path("")),
        initiator_file: model.path("name"),
        node_databases: [model.path("absent"), model.path("nodes")],
        uses_multipath,
        timeout: Duration::ZERO,
    };
    let target = Target { name: TARGET.into(), portals: vec!["a".into(), "b".into()], local: None };
    let connection = Connection {
        attachment: "1".into(),
        target,
        chap_user: "user".into(),
        chap_secret: SECRET.into(),
        is_read_only: false,
    };
    (model, iscsi, connection)
}

#[test]
fn one_path_is_enough_and_is_reported_as_a_fault() {
    let (model, iscsi, connection) = host(true);
    model.put("down-a", "");
    model.put("down-b", "");
    assert_eq!(iscsi.attach(&connection).unwrap_err().code(), Code::Internal);
    for (gateway, fault) in [("down-a", Some("1 of 2 iSCSI paths are up")), ("down-b", None)] {
        fs::remove_file(model.path(gateway)).unwrap();
        assert_eq!(iscsi.attach(&connection).unwrap(), Path::new("/dev/dm-0"));
        assert_eq!(iscsi.fault(&connection.target).unwrap().as_deref(), fault);
    }
}

#[test]
fn the_secret_replaces_an_old_one_without_being_an_argument() {
    let (model, iscsi, connection) = host(true);
    model.put(&record("a"), "node.session.auth.password = old");
    iscsi.attach(&connection).unwrap();
    assert_eq!(iscsi.fault(&connection.target).unwrap(), None);
}

#[test]
fn a_secret_with_a_line_break_or_without_a_record_is_refused() {
    let (model, mut iscsi, mut connection) = host(true);
    connection.chap_secret.push_str("\nnode.startup = automatic");
    assert_eq!(iscsi.attach(&connection).unwrap_err().code(), Code::InvalidArgument);
    connection.chap_secret = SECRET.into();
    iscsi.node_databases[1] = model.path("elsewhere");
    assert_eq!(iscsi.attach(&connection).unwrap_err().code(), Code::FailedPrecondition);
}

#[test]
fn without_multipath_there_is_one_session() {
    let (model, iscsi, connection) = host(false);
    assert_eq!(iscsi.attach(&connection).unwrap(), Path::new("/dev/sda"));
    assert!(!model.has(&record("b")));
}

#[test]
fn a_busy_map_keeps_its_paths_and_a_recreated_map_is_removed() {
    let (model, iscsi, connection) = host(true);
    iscsi.attach(&connection).unwrap();
    model.put("busy", "");
    assert_eq!(iscsi.detach(&connection.target).unwrap_err().code(), Code::Unavailable);
    fs::remove_file(model.path("busy")).unwrap();
    for _ in 0..2 {
        iscsi.detach(&connection.target).unwrap();
        assert_eq!(["block/dm-0", "class", "nodes", "wwids"].map(|file| model.has(file)), [false; 4]);
    }
}

#[test]
fn a_failure_of_the_node_database_is_reported_only_if_it_lasts() {
    let (model, iscsi, connection) = host(true);
    iscsi.attach(&connection).unwrap();
    model.put("broken", "");
    assert_eq!(iscsi.detach(&connection.target).unwrap_err().code(), Code::Internal);
    fs::rename(model.path("broken"), model.path("race")).unwrap();
    iscsi.detach(&connection.target).unwrap();
    assert_eq!(["class", "nodes", "race"].map(|file| model.has(file)), [false; 3]);
}

#[test]
fn a_map_that_has_lost_its_sessions_is_removed() {
    let (model, iscsi, connection) = host(true);
    iscsi.attach(&connection).unwrap();
    fs::remove_dir_all(model.path("class")).unwrap();
    iscsi.detach(&connection.target).unwrap();
    assert!(!model.has("block/dm-0"));
}

#[test]
fn sessions_that_have_lost_their_map_get_a_new_one() {
    let (model, iscsi, connection) = host(true);
    iscsi.attach(&connection).unwrap();
    iscsi.remove_map(WWID).unwrap();
    iscsi.attach(&connection).unwrap();
    assert!(model.has("block/dm-0"));
}

#[test]
fn a_map_grows_only_when_all_paths_have() {
    let (model, iscsi, connection) = host(true);
    iscsi.attach(&connection).unwrap();
    for path in ["block/sda/size", "block/sdb/size"] {
        assert_eq!(iscsi.resize(&connection.target, 8192).unwrap_err().code(), Code::Unavailable);
        assert_eq!(iscsi.sysfs.bytes("dm-0"), 4096);
        model.put(path, "16");
    }
    iscsi.resize(&connection.target, 8192).unwrap();
    assert_eq!(iscsi.sysfs.bytes("dm-0"), 8192);
}

#[test]
fn the_node_id_is_the_initiator_name() {
    let (model, iscsi, _) = host(true);
    model.put("name", "GenerateName=yes");
    assert_eq!(iscsi.node_id().unwrap_err().code(), Code::FailedPrecondition);
    model.put("name", "InitiatorName=iqn.1993-08.org.Debian:01:ab\r\n#InitiatorName=iqn.old");
    assert_eq!(iscsi.node_id().unwrap(), "iqn.1993-08.org.debian:01:ab");
}
