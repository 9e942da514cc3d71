//! Finds the cluster name for a display name.

use crate::commands::snapshot;
use crate::control::Control;
use crate::error::CliError;
use ashlar_display::names::{Kind, Names, Object, Presence};
use ashlar_display::text::printable;
use ashlar_types::Name;

const CANDIDATES_MAX: usize = 20;

/// Whether an argument has the form of a display name, which no cluster name has.
pub fn is_display_name(typed: &str) -> bool {
    typed.contains(['/', '~'])
        && !typed.starts_with(['/', '~'])
        && !typed.starts_with("./")
        && !typed.starts_with("../")
}

pub struct Resolver<'a> {
    control: &'a Control,
    pub names: Names,
}

impl Resolver<'_> {
    pub fn new(control: &Control) -> Resolver<'_> {
        Resolver { control, names: Names::default() }
    }

    /// Resolves `PROJECT/NAME`, and returns any other text as it is. Objects that are `preferred` hide the others.
    pub async fn object(&mut self, kinds: &[Kind], preferred: Presence, typed: &str) -> Result<String, CliError> {
        if !typed.contains('/') {
            return Ok(typed.to_owned());
        }
        self.names.fetch_all(self.control, kinds).await?;
        let mut found: Vec<&Object> = kinds.iter().flat_map(|kind| self.names.find(*kind, typed)).collect();
        // Another volume may have taken a name that an operator had given to a deleted one.
        found.retain(|it| it.presence == Presence::Live || it.name_in_cluster() == it.generated_name());
        if found.iter().any(|it| it.presence == preferred) {
            found.retain(|it| it.presence == preferred);
        }
        let candidates = found.iter().map(|it| (self.names.display_name(it), it.name_in_cluster()));
        let name = only(kinds[0].word(), typed, candidates.collect())?;
        // The record lags behind the cluster while the volume API is down.
        if name != found[0].generated_name() {
            let owner = self.control.volume(cluster_name(&name)?).await?.owner;
            if owner.is_none_or(|owner| owner.id != found[0].id) {
                let what = format!("cannot confirm that {typed:?} is still `{name}`; use the volume's cluster name");
                return Err(CliError::NotFound { what });
            }
        }
        Ok(name)
    }

    /// Resolves the part after the `@`. A snapshot with that cluster name wins.
    pub async fn snapshot(&mut self, volume: &str, typed: &str) -> Result<String, CliError> {
        let all = snapshot::list(self.control, Some(cluster_name(volume)?)).await?;
        let mut all: Vec<&str> = all.iter().map(|snapshot| snapshot.name.as_str()).collect();
        if all.contains(&typed) {
            return Ok(typed.to_owned());
        }
        self.names.fetch(self.control, &all.join(" ")).await?;
        all.retain(|name| self.names.means_snapshot(typed, name));
        only("snapshot", typed, all.into_iter().map(|name| (self.names.replace(name), name.to_owned())).collect())
    }
}

fn cluster_name(text: &str) -> Result<Name, CliError> {
    Name::new(text).map_err(|error| CliError::Usage { what: error.to_string() })
}

/// Each candidate is a display name and a cluster name.
fn only(noun: &str, typed: &str, mut candidates: Vec<(String, String)>) -> Result<String, CliError> {
    let typed = printable(typed);
    let what = match candidates.len() {
        0 => format!("{noun} \"{typed}\" does not exist"),
        1 => return Ok(candidates.remove(0).1),
        count => {
            let listed = candidates.iter().take(CANDIDATES_MAX).map(|(shown, name)| format!("{shown} (`{name}`)"));
            let more = if count > CANDIDATES_MAX { ", ..." } else { "" };
            format!("{count} {noun}s are named {typed}; use one of {}{more}", Vec::from_iter(listed).join(", "))
        }
    };
    Err(CliError::NotFound { what })
}
