//! Arguments of `ashlar ca`.

use ashlar_deploy::ca::Skip;
use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
pub enum CaCommand {
    /// Show the cluster's CA, and what a replacement waits for
    Status,
    /// Replace the CA and all certificates; volumes stay in use
    ///
    /// The cluster trusts both CAs, reissues the certificates, and then distrusts the old CA. It continues by itself if the command is interrupted. If a replacement is in progress, the command waits for that one.
    Replace {
        /// Treat the old key as stolen: its certificates cannot be renewed, so every other host needs a join token
        #[arg(long)]
        stolen: bool,
        /// Abandon the replacement in progress for one with another new CA, if its new key is lost or stolen
        #[arg(long)]
        restart: bool,
        #[command(flatten)]
        wait: CaWaitArgs,
    },
    /// Wait for the replacement in progress, or let it go on without some hosts
    Resume {
        /// Host that is gone, or ROLE:HOST for one of its credentials; it has to join again if it misses the replacement
        #[arg(long, value_name = "HOST", value_delimiter = ',', value_parser = skip)]
        without: Vec<Skip>,
        #[command(flatten)]
        wait: CaWaitArgs,
    },
}

#[derive(Clone, Copy, Debug, Args)]
pub struct CaWaitArgs {
    /// Let the API change its HTTPS certificate, because its clients have the new ca.crt or will get it later
    #[arg(long)]
    pub clients_ready: bool,
    /// Return at once, and leave the rest to the cluster
    #[arg(long)]
    pub no_wait: bool,
}

fn skip(text: &str) -> Result<Skip, String> {
    let (role, host) = match text.split_once(':') {
        Some((role, host)) => (Some(role.parse().map_err(str::to_owned)?), host),
        None => (None, text),
    };
    Ok(Skip { host: super::name(host).map_err(|error| error.to_string())?, role })
}
