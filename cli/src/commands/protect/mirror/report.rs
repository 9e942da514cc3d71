//! Collects the result for each mirror of a command.

use crate::output::{Output, note, to_value};
use ashlar_health::text::name_some;
use ashlar_types::Name;
use serde::Serialize;
use serde_json::Value;

#[derive(Debug, Default)]
pub struct Report {
    lines: Vec<String>,
    results: Vec<ResultJson>,
}

#[derive(Debug, Serialize)]
struct ResultJson {
    name: Name,
    error: Option<String>,
    #[serde(flatten)]
    details: Value,
}

impl Report {
    pub fn line(&mut self, line: String) {
        self.lines.push(line);
    }

    /// `details` must serialize to an object or to nothing.
    pub fn result(&mut self, name: &Name, details: impl Serialize, error: Option<String>) {
        self.results.push(ResultJson { name: name.clone(), error, details: to_value(details) });
    }

    pub fn finish(self) -> Output {
        let failed: Vec<&ResultJson> = self.results.iter().filter(|result| result.error.is_some()).collect();
        let failure = match failed[..] {
            [] => None,
            [only] => only.error.clone(),
            _ => {
                failed.iter().filter_map(|result| result.error.as_deref()).for_each(note);
                let names = name_some(failed.iter().map(|result| &result.name));
                Some(format!("{} of {} mirrors failed: {names}", failed.len(), self.results.len()))
            }
        };
        Output::new(self.lines.join("\n"), &self.results).failed(failure)
    }
}
