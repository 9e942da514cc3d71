//! `ashlar down`: stops the cluster of `ashlar up`.

use crate::args::DownArgs;
use crate::error::CliError;
use crate::output::Output;
use ashlar_deploy::down;
use ashlar_deploy::layout::Layout;
use ashlar_deploy::place::Place;
use serde::Serialize;
use std::path::PathBuf;
use std::time::Duration;

pub fn run(args: &DownArgs, place: Option<Place>) -> Result<Output, CliError> {
    let folder = Place::folder_for(args.dir.clone(), place, "down")?;
    let layout = Layout::new(&folder)?;
    let killed = down::run(&folder, Duration::from_secs(args.timeout))?;
    let text =
        format!("The cluster in {} is down; its data is kept. Start it again with `ashlar up`.", folder.display());
    Ok(Output::new(text, DownJson { folder: layout.root().to_owned(), killed }))
}

#[derive(Serialize)]
struct DownJson {
    folder: PathBuf,
    killed: Vec<String>,
}
