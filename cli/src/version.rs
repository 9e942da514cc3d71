//! The text of `ashlar --version`.

use ashlar_types::{Level, VERSION};
use std::sync::LazyLock;

pub static TEXT: LazyLock<String> = LazyLock::new(|| {
    format!(
        "{VERSION} (commit {}, level {}, profile {})",
        env!("ASHLAR_COMMIT"),
        Level::NEWEST.0,
        env!("ASHLAR_PROFILE")
    )
});
