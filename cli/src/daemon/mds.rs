//! `ashlar mds --config FILE`.

use super::asked_to_end;
use crate::args::DaemonArgs;
use crate::error::CliError;
use crate::output::Output;
use ashlar_deploy::config::MdsConfig;
use ashlar_deploy::layout::Layout;
use ashlar_deploy::setup::first_start::Record;
use ashlar_mds::{MdsError, StoreError};
use std::path::Path;

pub fn run(args: &DaemonArgs) -> Result<Output, CliError> {
    super::run("mds", args, |config: MdsConfig| {
        let shutdown = async {
            // Signals that can't be had are no order to end.
            if asked_to_end().await.is_err() {
                std::future::pending::<()>().await;
            }
        };
        // One thread for the network beside the node's own: two would hand each message to each other.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|source| CliError::System { what: "cannot start the I/O runtime", source })?;
        // A joining node begins no history: it gets its state from the others.
        if config.join {
            return Ok(runtime.block_on(ashlar_mds::run(config, shutdown))?);
        }
        // `up` creates its own nodes.
        if Layout::around_config(&args.config).is_none() {
            create_at_first_start(&config, &args.config)?;
        }
        Ok(runtime.block_on(ashlar_mds::run_existing(config, shutdown))?)
    })
}

fn create_at_first_start(config: &MdsConfig, config_file: &Path) -> Result<(), CliError> {
    let record = Record::of(config, config_file)?;
    match (record.objection()?, ashlar_mds::check_data_dir(&config.data_dir)) {
        // Also finishes a creation that was interrupted.
        (None, _) => ashlar_mds::create(config)?,
        (Some(objection), Err(empty @ MdsError::Store(StoreError::NoNode { .. }))) => {
            return Err(CliError::Precondition { what: format!("{empty}. {objection}") });
        }
        (Some(_), checked) => checked?,
    }
    if !record.write()? {
        tracing::warn!(
            "cannot record this node beside its credentials, configuration file or data directory; an empty data directory \
             may be mistaken for a first start"
        );
    }
    Ok(())
}
