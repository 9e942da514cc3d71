//! `ashlar csi --config FILE`.

use super::asked_to_end;
use crate::args::DaemonArgs;
use crate::error::CliError;
use crate::output::Output;
use ashlar_csi::{CsiConfig, CsiError};
use ashlar_deploy::devices::CsiDevices;

pub fn run(args: &DaemonArgs) -> Result<Output, CliError> {
    super::run("csi", args, |config: CsiConfig| {
        let mut signals = Ok(());
        match ashlar_csi::run(&config, env!("CARGO_PKG_VERSION"), Box::new(CsiDevices), async {
            signals = asked_to_end().await
        }) {
            Ok(()) => signals,
            Err(error @ CsiError::NotInPod { .. }) => {
                Err(CliError::Config { path: args.config.clone(), reason: error.to_string() })
            }
            Err(error) => Err(CliError::Csi(error)),
        }
    })
}
