//! The filters that events and the audit trail share.

use crate::commands::time::parse_local;
use crate::error::CliError;
use ashlar_display::log::Filter;
use clap::Args;

#[derive(Debug, Args)]
pub struct LogFilterArgs {
    /// Start of the time range: an age such as 2h, or a local time such as "2027-01-31 08:00"
    #[arg(long, value_name = "TIME", value_parser = parse_local)]
    since: Option<u64>,
    /// End of the time range, in the same forms; a date alone means the start of that day
    #[arg(long, value_name = "TIME", value_parser = parse_local)]
    until: Option<u64>,
    /// Show only entries about this daemon, pool, host, job or volume, such as osd.3; separate several with commas
    #[arg(long, value_name = "NAME")]
    subject: Option<String>,
    /// Show only entries that contain this text
    #[arg(long = "match", value_name = "TEXT")]
    matching: Option<String>,
}

impl LogFilterArgs {
    pub fn filter(&self) -> Result<Filter, CliError> {
        let (since, until) = (self.since, self.until);
        if since.zip(until).is_some_and(|(since, until)| since > until) {
            return Err(CliError::Usage { what: "the time range is empty: --since is later than --until".into() });
        }
        Ok(Filter { since, until, subject: self.subject.clone(), text: self.matching.clone(), ..Filter::default() })
    }
}
