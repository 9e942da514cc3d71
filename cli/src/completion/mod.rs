//! Shell completion. The scripts pass the words up to the cursor to `ashlar complete`, which prints the candidates.
//!
//! The scripts of `clap_complete` are not used: its bash script splits `VOLUME@SNAPSHOT` and `HOST:PORT`, and its zsh
//! script completes nothing on the first call when it is autoloaded.

mod names;

pub use names::Kind;

use crate::args::Shell;
use crate::help;
use ashlar_deploy::place::Place;
use clap::{Arg, ValueHint};
use clap_complete::engine::{ArgValueCompleter, CompletionCandidate, complete};
use std::ffi::{OsStr, OsString};

/// Tells the script to let the shell complete a path, with the shell's own quoting and expansion.
const FILES: &str = ":files";

pub fn script(shell: Shell) -> &'static str {
    match shell {
        Shell::Bash => include_str!("ashlar.bash"),
        Shell::Zsh => include_str!("ashlar.zsh"),
        Shell::Fish => include_str!("ashlar.fish"),
    }
}

/// Returns the candidates for the last word, one per line. A description follows a tab.
pub fn candidates(words: &[String]) -> String {
    let Some((current, before)) = words.split_last() else { return String::new() };
    let place = cluster(before);
    let mut root = help::map_commands(help::with_scoped_options(), "", &|command, path| {
        command.mut_args(|arg| add_completer(arg, path, place.as_ref()))
    });
    let found = complete(&mut root, words.iter().map(OsString::from).collect(), before.len(), None).unwrap_or_default();
    let mut lines = Vec::new();
    for candidate in found.iter().filter(|candidate| !candidate.is_hide_set()) {
        let value = candidate.get_value().to_string_lossy();
        if value.ends_with(FILES) {
            return FILES.to_owned();
        }
        if current.starts_with('-') || !value.starts_with('-') {
            lines.push(candidate.get_help().map_or_else(|| value.to_string(), |help| format!("{value}\t{help}")));
        }
    }
    lines.join("\n")
}

fn add_completer(arg: Arg, path: &str, place: Option<&Place>) -> Arg {
    if let (Some(kind), Some(place)) = (Kind::of(path, &arg), place) {
        let place = place.clone();
        arg.add(completer(move |prefix| names::starting_with(&place, kind, prefix)))
    } else if matches!(arg.get_value_hint(), ValueHint::AnyPath | ValueHint::FilePath | ValueHint::DirPath) {
        arg.add(completer(|_| vec![FILES.to_owned()]))
    } else {
        arg
    }
}

fn completer(values: impl Fn(&str) -> Vec<String> + Send + Sync + 'static) -> ArgValueCompleter {
    ArgValueCompleter::new(move |current: &OsStr| -> Vec<CompletionCandidate> {
        let prefix = current.to_str().filter(|prefix| !prefix.starts_with('-'));
        prefix.into_iter().flat_map(&values).map(CompletionCandidate::new).collect()
    })
}

/// Finds the cluster that the command would use. Returns `None` for the volume API, whose names are different.
fn cluster(words: &[String]) -> Option<Place> {
    let given = words.iter().enumerate().rev().find_map(|(index, word)| match word.as_str() {
        "--cluster" => words.get(index + 1).map(String::as_str),
        word => word.strip_prefix("--cluster="),
    });
    let has = |wanted: &str| words.iter().any(|word| word == wanted);
    let is_api_default = std::env::var("ASHLAR_API").is_ok_and(|value| value == "1");
    match given {
        Some(text) => Place::parse(&expand(text)?).ok(),
        None if has("--api") || (is_api_default && (has("volume") || has("snapshot"))) => None,
        None => Place::or_default(None).ok(),
    }
}

/// Expands a leading `~` or `$VARIABLE`, because shells pass the words as they were typed.
fn expand(word: &str) -> Option<String> {
    let (first, rest) = word.split_at(word.find('/').unwrap_or(word.len()));
    let variable = if first == "~" { Some("HOME") } else { first.strip_prefix('$') };
    match variable {
        Some(name) => Some(std::env::var(name.trim_matches(['{', '}'])).ok()? + rest),
        None => Some(word.to_owned()),
    }
}
