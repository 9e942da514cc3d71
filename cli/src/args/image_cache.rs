//! The arguments of `ashlar image-cache`.

use super::name;
use ashlar_types::Name;
use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub enum ImageCacheCommand {
    /// List the cached images
    List,
    /// Delete cached images; volumes that were cloned from them keep their data
    Clear {
        /// ID of the image in Glance [default: all images]
        #[arg(long, value_name = "ID")]
        image: Option<String>,
        /// Pool name [default: all pools]
        #[arg(long, value_parser = name)]
        pool: Option<Name>,
    },
}
