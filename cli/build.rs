//! Records the commit and the build profile for `ashlar --version`.

use std::path::{Path, PathBuf};
use std::process::Command;

/// Named explicitly, so that a source archive unpacked inside another repository does not report that one's commit.
const GIT_DIR: &str = "../.git";
const UNKNOWN: &str = "unknown";

fn main() {
    let head = git(&["log", "-1", "--no-show-signature", "--abbrev=7", "--format=%h %cs"]).unwrap_or_default();
    let (commit, date) = head.split_once(' ').unwrap_or((UNKNOWN, UNKNOWN));
    println!("cargo::rustc-env=ASHLAR_COMMIT={commit}");
    println!("cargo::rustc-env=ASHLAR_COMMIT_DATE={date}");
    println!("cargo::rustc-env=ASHLAR_PROFILE={}", profile().as_deref().unwrap_or(UNKNOWN));
    println!("cargo::rerun-if-changed=build.rs");
    for path in files_that_name_the_commit() {
        println!("cargo::rerun-if-changed={}", path.display());
    }
}

/// Cargo recompiles the crate whenever one of these changes or is missing, so the list is as narrow as possible.
fn files_that_name_the_commit() -> impl Iterator<Item = PathBuf> {
    let worktree_link = Some(PathBuf::from(GIT_DIR)).filter(|path| path.is_file());
    // A packed branch has no file until its next commit, which also extends the branch's log if there is one.
    let branch = git(&["symbolic-ref", "--quiet", "HEAD"]).and_then(|branch| {
        git_path(&branch).or_else(|| git_path(&format!("logs/{branch}"))).or_else(|| git_path("refs/heads"))
    });
    [worktree_link, git_path("HEAD"), branch, git_path("reftable")].into_iter().flatten()
}

fn git_path(name: &str) -> Option<PathBuf> {
    git(&["rev-parse", "--git-path", name]).map(PathBuf::from).filter(|path| path.exists())
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(["--git-dir", GIT_DIR]).args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Cargo's `PROFILE` is only ever `debug` or `release`, but `OUT_DIR` lies below `PROFILE_NAME/build`.
fn profile() -> Option<String> {
    let out = std::env::var_os("OUT_DIR")?;
    let name = Path::new(&out).ancestors().find(|path| path.ends_with("build"))?.parent()?.file_name()?.to_str()?;
    Some(if name == "debug" { "dev" } else { name }.to_owned())
}
