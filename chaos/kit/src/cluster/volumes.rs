//! Attaches volumes, and reads them.

use super::Cluster;
use crate::Nbd;
use std::path::Path;

/// An attached disk.
#[derive(Clone, Debug)]
pub struct Export {
    pub name: String,
    pub uri: String,
    pub unix_uri: String,
    pub address: String,
}

impl Export {
    #[track_caller]
    pub fn connect(&self) -> Nbd {
        Nbd::open(&self.address, &self.name)
    }
}

impl Cluster {
    /// A new volume, attached.
    pub fn volume(&self, name: &str, size: &str) -> Export {
        self.ok(&["volume", "create", name, "--size", size]);
        self.attach(&[name])
    }

    /// Attaches a disk for a new guest, for which this process then stands. The first option is the disk's name.
    pub fn attach(&self, options: &[&str]) -> Export {
        let mut arguments = vec!["volume", "attach"];
        arguments.extend(options);
        let attached = self.json(&arguments);
        let text = |field: &str| attached[field].as_str().unwrap_or_else(|| panic!("{field} in {attached}")).to_owned();
        let snapshot = attached["snapshot"].as_str().map(|snapshot| format!("@{snapshot}")).unwrap_or_default();
        self.readmit(Path::new(&text("nbd_socket")), &format!("{}{snapshot}", text("volume")));
        Export {
            name: options[0].to_owned(),
            uri: text("uri"),
            unix_uri: text("unix_uri"),
            address: text("nbd_address"),
        }
    }

    /// The gateway fences this process if it has lost a connection to the disk as an earlier guest.
    fn readmit(&self, nbd_socket: &Path, disk: &str) {
        let guests = std::fs::read_to_string(nbd_socket.with_added_extension("guests")).unwrap_or_default();
        let config = nbd_socket.with_file_name("config.toml");
        if guests.contains(&format!("\"pid\":{},", std::process::id())) && config.exists() {
            // A gateway that is down or busy may refuse. A test that needs it then fails when it connects.
            self.run(&["gateway", "readmit", disk, "--config", &config.to_string_lossy()]);
        }
    }

    /// Attaches a disk, and connects to it.
    #[track_caller]
    pub fn open(&self, disk: &str) -> Nbd {
        self.attach(&[disk]).connect()
    }

    /// Attaches a disk for the time of `work`.
    pub fn with_disk<T>(&self, disk: &str, work: impl FnOnce(&mut Nbd) -> T) -> T {
        let mut nbd = self.open(disk);
        let result = work(&mut nbd);
        nbd.disconnect();
        self.ok(&["volume", "detach", disk]);
        result
    }

    /// Reads a whole disk with `volume export`, which needs no gateway.
    #[track_caller]
    pub fn contents(&self, disk: &str) -> Vec<u8> {
        let output = self.command(&["volume", "export", disk, "-"]).output().expect("the binary is built");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        output.stdout
    }
}
