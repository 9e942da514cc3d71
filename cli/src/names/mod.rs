//! Shows display names in place of generated ones, and accepts them as arguments.
//!
//! Commands work with cluster names. Their text passes through [`show`] on its way out, which asks the cluster only if
//! the text has a generated name.

pub mod arguments;
pub mod logs;
pub mod resolve;

use crate::control::Control;
use crate::dispatch::block_on;
use crate::error::CliError;
use crate::output;
use ashlar_deploy::place::Place;
use ashlar_display::names::Names;
use ashlar_trust::Role;
use ashlar_types::owner::Owner;
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

/// Names are not worth a longer wait for each request.
const TIMEOUT: Duration = Duration::from_secs(2);
/// `ashlar top` notices a rename after this time.
const CACHE_TIME: Duration = Duration::from_secs(60);

static CLUSTER: OnceLock<Place> = OnceLock::new();
static CACHE: Mutex<Option<(Instant, Names)>> = Mutex::new(None);

/// Tells [`show`] where to look names up. Without this call, as in a daemon, text stays as it is.
pub fn use_cluster(place: Option<Place>) {
    if let Ok(place) = Place::or_default(place) {
        CLUSTER.get_or_init(|| place);
    }
}

/// Returns the text with display names. It keeps the cluster names if the caller may not read the others.
pub fn show(text: &str) -> String {
    if output::is_raw() { text.to_owned() } else { with_names_for(text, |names| names.replace(text)) }
}

/// Returns the name of a project, or else its id.
pub fn project(id: &str) -> String {
    let generated = format!("project-{id}");
    Some(show(&generated)).filter(|name| *name != generated).unwrap_or_else(|| id.to_owned())
}

/// Describes the owner of a volume, with the name of its project.
pub fn owner(owner: &Owner) -> String {
    Owner { project: project(&owner.project), ..owner.clone() }.to_string()
}

/// Looks up the generated names in `text`, and lends out the cache. Blocks, so that it can serve synchronous code.
pub fn with_names_for<T>(text: &str, work: impl FnOnce(&mut Names) -> T) -> T {
    let mut cache = CACHE.lock().unwrap_or_else(PoisonError::into_inner);
    cache.take_if(|(since, _)| since.elapsed() > CACHE_TIME);
    let (_, names) = cache.get_or_insert_with(|| (Instant::now(), Names::default()));
    if let Some(place) = CLUSTER.get().filter(|_| names.lacks(text)) {
        // The calling thread may be running the command's runtime, which cannot be entered twice.
        let _ = std::thread::scope(|scope| scope.spawn(|| block_on(fetch(place, names, text)).is_ok()).join());
    }
    work(names)
}

async fn fetch(place: &Place, names: &mut Names, text: &str) -> Result<(), CliError> {
    Ok(names.fetch(&connect(place)?.with_patience(TIMEOUT), text).await?)
}

fn connect(place: &Place) -> Result<Control, CliError> {
    Control::new(place.mds_addresses()?, place.credentials(Role::Admin)?.as_deref())
}
