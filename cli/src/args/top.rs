//! Arguments of `ashlar top`.

use clap::{Args, ValueEnum, value_parser};

#[derive(Debug, Args)]
pub struct TopArgs {
    /// Column to sort by, highest first
    #[arg(long, value_name = "COLUMN", default_value = "iops")]
    pub sort: TopOrder,
    /// Number of volumes, and of OSDs, to show
    #[arg(long, value_name = "N", default_value_t = 8, value_parser = value_parser!(u16).range(1..=1000), allow_hyphen_values = true)]
    pub limit: u16,
    /// Interval between updates
    #[arg(long, value_name = "SECONDS", default_value_t = 1, value_parser = super::seconds_in(1..=3600), allow_hyphen_values = true)]
    pub interval: u64,
    /// Number of updates [default: until interrupted on a terminal, otherwise 1]
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..), allow_hyphen_values = true)]
    pub times: Option<u64>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum TopOrder {
    Iops,
    Bytes,
    Latency,
}
