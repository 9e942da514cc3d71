//! What `ashlar backup` takes.

use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// Read backups and report missing or damaged data
    ///
    /// The command changes nothing and does not need a running cluster.
    Verify(VerifyArgs),
}

#[derive(Debug, Args)]
pub struct VerifyArgs {
    /// ID of the backup to verify [default: all]
    #[arg(value_name = "ID", value_parser = id)]
    pub backup: Option<String>,
    /// Backup repository: a directory or s3://BUCKET/PREFIX
    ///
    /// S3 uses the AWS environment variables, such as AWS_ENDPOINT_URL and AWS_ACCESS_KEY_ID.
    #[arg(long, value_name = "DIR|s3://BUCKET", conflicts_with = "config", value_hint = clap::ValueHint::DirPath)]
    pub repository: Option<String>,
    /// Volume API configuration that names the repository [default: the cluster directory's]
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
}

fn id(text: &str) -> Result<String, &'static str> {
    let is_id = text.len() == 36 && text.bytes().all(|byte| byte == b'-' || byte.is_ascii_hexdigit());
    if is_id {
        Ok(text.to_lowercase())
    } else {
        Err("specify a backup by its id, as shown by `openstack volume backup list`")
    }
}

#[cfg(test)]
mod tests {
    use super::super::{CommandLine, first_paragraph};
    use clap::Parser;

    #[test]
    fn a_place_is_named_in_one_way() {
        for line in [
            "ashlar backup verify --json",
            "ashlar backup verify 0a000000-0000-4000-8000-000000000000 --config /etc/ashlar/api.toml",
            "ashlar backup verify --repository s3://backups/ashlar",
        ] {
            CommandLine::try_parse_from(line.split(' ')).unwrap_or_else(|error| panic!("{line}: {error}"));
        }
        for (line, reason) in [
            ("ashlar backup verify monday", "by its id"),
            ("ashlar backup verify --repository /b --config /c", "--config"),
        ] {
            let error = CommandLine::try_parse_from(line.split(' ')).expect_err(line);
            assert!(first_paragraph(&error.to_string()).contains(reason), "{line}: {error}");
        }
    }
}
