//! Arguments of `ashlar support-bundle`.

use clap::Args;
use std::path::PathBuf;

#[derive(Debug, Args)]
pub struct SupportBundleArgs {
    /// Archive to create; it must not exist [default: ashlar-support-HOST-TIME.tar.gz]
    pub file: Option<PathBuf>,
}
