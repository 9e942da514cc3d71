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

#[cfg(test)]
mod tests {
    #[test]
    fn the_libraries_report_the_version_of_this_crate() {
        assert_eq!(ashlar_types::VERSION, env!("CARGO_PKG_VERSION"));
    }
}
