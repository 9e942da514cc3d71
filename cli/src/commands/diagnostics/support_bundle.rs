//! `ashlar support-bundle`: writes the archive, and says what it lacks.

use crate::args::SupportBundleArgs;
use crate::error::CliError;
use crate::output::Output;
use crate::version;
use ashlar_deploy::place::Place;
use ashlar_deploy::support_bundle::{self, Bundle};
use ashlar_types::format_bytes;

pub fn run(place: Option<Place>, args: SupportBundleArgs) -> Result<Output, CliError> {
    let place = Place::or_default(place)?;
    let bundle = support_bundle::create(&place, args.file, &version::TEXT)?;
    let Bundle { file, bytes, manifest } = &bundle;
    let mut lines = vec![format!("Wrote {file} ({} files, {}).", manifest.files.len(), format_bytes(*bytes))];
    if !manifest.missing.is_empty() {
        let names: Vec<&str> = manifest.missing.keys().map(String::as_str).collect();
        lines.push(format!("Not collected, for the reasons in manifest.json: {}.", names.join(", ")));
    }
    lines.push("Keys, passwords and volume data are left out. Names, labels and addresses are included.".into());
    Ok(Output::new(lines.join("\n"), bundle))
}
