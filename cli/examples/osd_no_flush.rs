//! An OSD that never flushes its disk: what the power-loss test has to catch, or it proves nothing. For that test only; the
//! shipped program has no such thing in it.
//!
//! `osd_no_flush CONFIG` takes the configuration of `ashlar osd`.

use ashlar_osd::{OsdDaemonConfig, Shutdown};
use ashlar_osd_core::Bug;
use std::path::PathBuf;
use std::process::ExitCode;

fn main() -> ExitCode {
    let Some(config) = std::env::args_os().nth(1).map(PathBuf::from) else {
        eprintln!("usage: osd_no_flush CONFIG");
        return ExitCode::from(2);
    };
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    Bug::NoFlush.plant();
    let ended = OsdDaemonConfig::from_file(&config).and_then(|config| ashlar_osd::run(config, Shutdown::new()));
    match ended {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("osd_no_flush: {error}");
            ExitCode::FAILURE
        }
    }
}
