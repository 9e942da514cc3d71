//! The order of steps, against a model of the kernel and nvme-cli that edits a directory in place of sysfs.

use super::*;
use std::fs;
use std::sync::Arc;
use tempfile::TempDir;
use tonic::Code;

const NQN: &str = "nqn.2026-12.io.ashlar:0123456789abcdef:volume-17";
const MULTIPATH: &str = "module/nvme_core/parameters/multipath";

/// Port 1 gives the controller `nvme1`, unless the file `down-1` exists. Disks outlive their controllers.
#[derive(Clone, Debug)]
struct Model(Arc<TempDir>);

impl Model {
    fn path(&self, file: &str) -> PathBuf {
        self.0.path().join(file)
    }

    fn put(&self, file: &str, text: &str) {
        fs::create_dir_all(self.path(file).parent().unwrap()).unwrap();
        fs::write(self.path(file), format!("{text}\n")).unwrap();
    }

    fn add_disk(&self, disk: &str, nqn: &str) {
        self.put(&format!("block/{disk}/device/subsysnqn"), nqn);
        self.put(&format!("block/{disk}/size"), "8");
    }
}

impl Programs for Model {
    fn run(&self, command: &[&str], _: &[i32]) -> Result<i32> {
        match command {
            ["modprobe", "nvme-tcp"] => {}
            ["nvme", "disconnect", "--nqn", NQN] => fs::remove_dir_all(self.path("class")).unwrap(),
            other => panic!("{other:?}"),
        }
        Ok(0)
    }

    fn append(&self, path: &Path, text: &str) -> Result<()> {
        assert_eq!(path, Path::new("/dev/nvme-fabrics"));
        let options: Vec<_> = text.split(',').map(|option| option.split_once('=').unwrap()).collect();
        let option = |name: &str| options.iter().find(|pair| pair.0 == name).unwrap().1;
        assert_eq!(["traddr", "hostnqn", "dhchap_secret"].map(option), ["::1", "nqn.host", "secret"]);
        let port = option("trsvcid");
        let controller = format!("class/nvme/nvme{port}");
        if self.path(&format!("down-{port}")).exists() || self.path(&controller).exists() {
            return Err(Status::internal("failed"));
        }
        self.put(&format!("{controller}/subsysnqn"), option("nqn"));
        self.put(&format!("{controller}/state"), "live");
        self.put(&format!("{controller}/nvme1c{port}n1"), "");
        self.add_disk(&format!("nvme1c{port}n1"), NQN);
        self.add_disk("nvme1n1", NQN);
        Ok(())
    }
}

fn host() -> (Model, Nvme, Connection) {
    let model = Model(Arc::new(TempDir::new().unwrap()));
    model.put(MULTIPATH, "Y");
    model.add_disk("nvme0n1", &format!("{NQN}0"));
    let nvme = Nvme {
        programs: Box::new(model.clone()),
        sysfs: Sysfs(model.path("")),
        uses_multipath: true,
        timeout: Duration::ZERO,
    };
    let connection = Connection {
        attachment: "1".into(),
        target: Target { name: NQN.into(), portals: vec!["[::1]:1".into(), "[::1]:2".into()], local: None },
        chap_user: "nqn.host".into(),
        chap_secret: "secret".into(),
        is_read_only: false,
    };
    (model, nvme, connection)
}

#[test]
fn one_path_is_enough_and_is_reported_as_a_fault() {
    let (model, nvme, connection) = host();
    model.put("down-1", "");
    model.put("down-2", "");
    assert_eq!(nvme.attach(&connection).unwrap_err().code(), Code::Internal);
    for (gateway, fault) in [("down-1", Some("1 of 2 NVMe/TCP paths are up")), ("down-2", None)] {
        fs::remove_file(model.path(gateway)).unwrap();
        assert_eq!(nvme.attach(&connection).unwrap(), Path::new("/dev/nvme1n1"));
        assert_eq!(nvme.fault(&connection.target).unwrap().as_deref(), fault);
    }
}

#[test]
fn the_secret_goes_to_the_kernel_unless_it_would_add_an_option() {
    let (_model, nvme, mut connection) = host();
    connection.chap_secret.push_str(",duplicate_connect");
    assert_eq!(nvme.attach(&connection).unwrap_err().code(), Code::InvalidArgument);
    connection.chap_secret = "secret".into();
    nvme.attach(&connection).unwrap();
}

#[test]
fn two_paths_need_native_multipath() {
    let (model, mut nvme, connection) = host();
    model.put(MULTIPATH, "N");
    assert_eq!(nvme.attach(&connection).unwrap_err().code(), Code::FailedPrecondition);
    nvme.uses_multipath = false;
    nvme.attach(&connection).unwrap();
    assert_eq!(nvme.sysfs.controllers(NQN).unwrap().len(), 1);
}

#[test]
fn a_resize_rescans_until_every_path_has_grown() {
    let (model, nvme, connection) = host();
    nvme.attach(&connection).unwrap();
    for disk in ["nvme1n1", "nvme1c1n1", "nvme1c2n1"] {
        assert_eq!(nvme.resize(&connection.target, 8192).unwrap_err().code(), Code::Unavailable);
        fs::remove_file(model.path("class/nvme/nvme2/rescan_controller")).unwrap();
        model.put(&format!("block/{disk}/size"), "16");
    }
    nvme.resize(&connection.target, 8192).unwrap();
}

#[test]
fn a_detach_is_complete_only_when_the_disk_is_gone() {
    let (model, nvme, connection) = host();
    nvme.attach(&connection).unwrap();
    assert_eq!(nvme.detach(&connection.target).unwrap_err().code(), Code::Unavailable);
    fs::remove_dir_all(model.path("block/nvme1n1")).unwrap();
    nvme.detach(&connection.target).unwrap();
}
