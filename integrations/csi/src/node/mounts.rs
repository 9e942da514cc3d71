//! Mount points. They are looked up in the mount table, because `stat` fails on a file system that has shut down.

use super::host::{cannot, if_present, run};
use crate::Result;
use std::fs;
use std::path::Path;
use std::process::Command;
use tonic::Status;

pub struct Mount {
    /// Of this mount point.
    pub is_read_only: bool,
    pub is_file_system_read_only: bool,
}

pub fn absolute<'a>(field: &str, path: &'a str) -> Result<&'a Path> {
    let valid = Some(Path::new(path)).filter(|path| path.is_absolute() && path.file_name().is_some());
    valid.ok_or_else(|| Status::invalid_argument(format!("{field} must be an absolute path")))
}

pub fn find(path: &Path) -> Result<Option<Mount>> {
    let Some((parent, name)) = path.parent().zip(path.file_name()) else { return Ok(None) };
    let Some(parent) = if_present(parent.canonicalize()).map_err(cannot("resolve", parent))? else { return Ok(None) };
    let mut escaped = parent.join(name).display().to_string();
    for special in ['\\', ' ', '\t', '\n'] {
        escaped = escaped.replace(special, &format!("\\{:03o}", u32::from(special)));
    }
    let table = Path::new("/proc/thread-self/mountinfo");
    let table = fs::read(table).map_err(cannot("read", table))?;
    // Since Linux 6.15, ext4 reports emergency_ro instead of ro after an error.
    let is_read_only =
        |options: &str| options.split(',').any(|option| matches!(option, "ro" | "emergency_ro" | "shutdown"));
    Ok(String::from_utf8_lossy(&table).lines().rev().find_map(|line| {
        let mut fields = line.split(' ');
        fields.nth(4).filter(|point| *point == escaped)?;
        Some(Mount {
            is_read_only: is_read_only(fields.next()?),
            is_file_system_read_only: is_read_only(fields.next_back()?),
        })
    }))
}

/// Refuses a mount point that is taken, or a link, which `mount` would follow and [`find`] would not.
pub fn check_free(path: &Path) -> Result<()> {
    if find(path)?.is_some() || path.is_symlink() {
        return Err(Status::already_exists(format!("{} is already a mount point or a link", path.display())));
    }
    Ok(())
}

pub fn bind(source: &Path, target: &Path) -> Result<()> {
    run(Command::new("mount").arg("--bind").args([source, target]), &[]).map(drop)
}

pub fn make_read_only(target: &Path) -> Result<()> {
    run(Command::new("mount").args(["-o", "remount,bind,ro"]).arg(target), &[]).map(drop)
}

pub fn unmount(path: &Path) -> Result<()> {
    if find(path)?.is_some() {
        run(Command::new("umount").arg(path), &[])?;
    }
    Ok(())
}
