//! A node with real mounts in a private mount namespace, and with loop devices in place of the iSCSI initiator.

use ashlar_csi::proto::*;
use ashlar_csi::{Attacher, Connection, Node, NodeConfig, Result, Target, enter_mount_namespace};
use std::fs::{self, File};
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};
use tempfile::TempDir;

pub const SIZE: i64 = 512 << 20;

pub fn run(command: &[&str]) -> String {
    let output = Command::new(command[0]).args(&command[1..]).output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

/// Writes past the test runner's capture.
pub fn skipped(reason: &str) {
    writeln!(std::io::stderr().lock(), "SKIPPED {}: {reason}", std::thread::current().name().unwrap_or("csi")).unwrap();
}

/// A target's name is the path of an image. A link beside it names its device.
#[derive(Debug)]
struct Loop;

fn link(target: &Target) -> String {
    format!("{}.device", target.name)
}

impl Attacher for Loop {
    fn node_id(&self) -> Result<String> {
        Ok("iqn.2026-12.example:node".into())
    }

    fn attach(&self, Connection { target, .. }: &Connection) -> Result<PathBuf> {
        if self.device(target)?.is_none() {
            std::os::unix::fs::symlink(run(&["losetup", "--find", "--show", &target.name]), link(target))?;
        }
        Ok(fs::read_link(link(target))?)
    }

    fn device(&self, target: &Target) -> Result<Option<PathBuf>> {
        Ok(fs::read_link(link(target)).ok())
    }

    fn resize(&self, target: &Target, _: i64) -> Result<()> {
        run(&["losetup", "--set-capacity", &link(target)]);
        Ok(())
    }

    fn fault(&self, target: &Target) -> Result<Option<String>> {
        Ok(self.device(target)?.is_none().then(|| "no device".into()))
    }

    fn detach(&self, target: &Target) -> Result<()> {
        if let Some(device) = self.device(target)? {
            // Unlike a SCSI disk, a loop device keeps this flag for its next user.
            run(&["blockdev", "--setrw", &link(target)]);
            run(&["losetup", "--detach", device.to_str().unwrap()]);
            fs::remove_file(link(target))?;
        }
        Ok(())
    }
}

/// Tests take turns: a program that one of them starts briefly inherits the open files of the others, whose file systems
/// then cannot be unmounted.
static TURN: Mutex<()> = Mutex::new(());

pub struct Host {
    directory: TempDir,
    _turn: MutexGuard<'static, ()>,
}

impl Host {
    /// Moves the test's thread into a new mount namespace. Returns `None` if the machine cannot run the test.
    pub fn new() -> Option<Host> {
        let turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
        let probe =
            "losetup --find && unshare --mount true && mkfs.xfs -V && (grep xfs /proc/filesystems || modinfo xfs)";
        if !Command::new("sh").args(["-c", probe]).output().unwrap().status.success() {
            skipped("it needs root, loop devices, XFS and xfsprogs");
            return None;
        }
        let mut holder = Command::new("unshare")
            .args(["--mount", "sh", "-c", "echo; cat"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        holder.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        enter_mount_namespace(Path::new(&format!("/proc/{}/ns/mnt", holder.id()))).unwrap();
        holder.wait().unwrap();
        // The mount table escapes the space.
        let host = Host { directory: TempDir::with_prefix("ashlar csi").unwrap(), _turn: turn };
        run(&["mount", "-t", "tmpfs", "tmpfs", &host.path("")]);
        Some(host)
    }

    pub fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    /// A new instance each time, so every call of every test follows a restart of the service.
    pub fn node(&self) -> Node {
        Node::new(&NodeConfig { state_directory: self.path("state").into(), ..NodeConfig::default() }, Box::new(Loop))
            .unwrap()
    }

    /// `kind` is `block` or a file system.
    pub fn volume(&self, kind: &str, mode: Mode) -> Disk<'_> {
        let id = uuid::Uuid::new_v4().to_string();
        let disk = Disk {
            host: self,
            image: self.path(&format!("{id}.image")),
            staging: self.path(&id),
            id,
            attachment: "first",
            kind: kind.into(),
            mode,
            flags: Vec::new(),
        };
        fs::create_dir(&disk.staging).unwrap();
        disk.set_size(SIZE);
        disk
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        for entry in fs::read_dir(self.directory.path()).unwrap() {
            if let Some(name) = entry.unwrap().path().to_str().unwrap().strip_suffix(".device") {
                Loop.detach(&Target { name: name.into(), portals: Vec::new(), local: None }).unwrap();
            }
        }
        run(&["umount", "--lazy", &self.path("")]);
    }
}

/// A volume, and the calls that the kubelet makes for it.
#[derive(Clone)]
pub struct Disk<'a> {
    pub host: &'a Host,
    pub id: String,
    pub image: String,
    pub staging: String,
    pub attachment: &'static str,
    pub kind: String,
    pub mode: Mode,
    pub flags: Vec<String>,
}

impl Disk<'_> {
    pub fn file(&self) -> File {
        File::options().read(true).write(true).create(true).truncate(false).open(&self.image).unwrap()
    }

    pub fn set_size(&self, bytes: i64) {
        self.file().set_len(bytes as u64).unwrap();
    }

    fn target(&self) -> Target {
        Target { name: self.image.clone(), portals: vec!["none".into()], local: None }
    }

    pub fn is_attached(&self) -> bool {
        Loop.device(&self.target()).unwrap().is_some()
    }

    fn capability(&self) -> Option<VolumeCapability> {
        let mount =
            (self.kind != "block").then(|| MountVolume { fs_type: self.kind.clone(), mount_flags: self.flags.clone() });
        Some(VolumeCapability {
            block: mount.is_none().then_some(Empty {}),
            mount,
            access_mode: Some(AccessMode { mode: self.mode.into() }),
        })
    }

    fn at(&self, name: &str) -> PathRequest {
        PathRequest { volume_id: self.id.clone(), path: self.host.path(name) }
    }

    fn connection(&self) -> Connection {
        Connection {
            attachment: self.attachment.into(),
            target: self.target(),
            chap_user: "user".into(),
            chap_secret: "secret".into(),
            is_read_only: false,
        }
    }

    pub fn stage(&self) -> Result<Empty> {
        self.host.node().node_stage_volume(NodeStageVolumeRequest {
            volume_id: self.id.clone(),
            publish_context: self.connection().into_context(),
            staging_target_path: self.staging.clone(),
            volume_capability: self.capability(),
        })
    }

    pub fn unstage(&self) -> Result<Empty> {
        self.host.node().node_unstage_volume(self.at(&self.staging))
    }

    pub fn publish(&self, pod: &str, readonly: bool) -> Result<Empty> {
        self.host.node().node_publish_volume(NodePublishVolumeRequest {
            volume_id: self.id.clone(),
            staging_target_path: self.staging.clone(),
            publish_context: self.connection().into_context(),
            target_path: self.host.path(pod),
            volume_capability: self.capability(),
            readonly,
        })
    }

    pub fn start(&self, pod: &str) {
        self.stage().unwrap();
        self.publish(pod, false).unwrap();
    }

    pub fn unpublish(&self, pod: &str) -> Result<Empty> {
        self.host.node().node_unpublish_volume(self.at(pod))
    }

    pub fn stats(&self, pod: &str) -> Result<VolumeStats> {
        self.host.node().node_get_volume_stats(self.at(pod))
    }

    pub fn expand(&self, pod: &str, required_bytes: i64) -> Result<NodeExpandVolumeResponse> {
        self.host.node().node_expand_volume(NodeExpandVolumeRequest {
            volume_id: self.id.clone(),
            volume_path: self.host.path(pod),
            capacity_range: Some(CapacityRange { required_bytes, limit_bytes: 0 }),
            volume_capability: self.capability(),
        })
    }
}
