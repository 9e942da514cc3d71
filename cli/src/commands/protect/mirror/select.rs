//! Finds the mirrors that a command line names.

use crate::args::MirrorSelection;
use crate::commands::protect::mirrored;
use crate::control::Control;
use crate::error::CliError;
use ashlar_types::Name;
use ashlar_types::mirror::{Mirror, MirrorList, MirrorQuery, MirrorRole};

/// Resolves all names before anything changes. `applies` picks the roles that `--all` selects.
pub async fn mirrors(
    control: &Control,
    selection: &MirrorSelection,
    applies: impl Fn(MirrorRole) -> bool,
) -> Result<Vec<Mirror>, CliError> {
    let list = mirrored::list(control, MirrorQuery { peer: selection.peer.clone(), ..MirrorQuery::default() }).await?;
    let mut found: Vec<Mirror> = match selection.all {
        true => list.mirrors.iter().filter(|mirror| applies(mirror.role)).cloned().collect(),
        false => selection.names.iter().map(|name| named(&list, name).cloned()).collect::<Result<_, _>>()?,
    };
    if found.is_empty() {
        let with = selection.peer.as_ref().map_or_else(String::new, |peer| format!(" with {peer}"));
        let which = if list.mirrors.is_empty() { "" } else { " whose role allows this command" };
        let what = format!("this cluster has no mirrors{with}{which}; see `ashlar mirror status`");
        return Err(CliError::NotFound { what });
    }
    found.sort_by(|a, b| (&a.name, a.id).cmp(&(&b.name, b.id)));
    found.dedup_by_key(|mirror| mirror.id);
    Ok(found)
}

pub fn named<'a>(list: &'a MirrorList, name: &Name) -> Result<&'a Mirror, CliError> {
    list.find(name).ok_or_else(|| CliError::NotFound {
        what: format!("no mirror or mirrored volume is named {name}; see `ashlar mirror status`"),
    })
}
