//! Lets every argument that names an existing volume, snapshot or mirror take a display name.
//!
//! This runs only after the usual parser has refused a value, so it cannot change what a valid command line means.

use super::resolve::{Resolver, is_display_name};
use crate::args::{self, CommandLine};
use crate::completion::Kind as Argument;
use crate::dispatch::block_on;
use crate::error::CliError;
use crate::tenant;
use ashlar_deploy::place::Place;
use ashlar_display::names::{Kind, Presence};
use ashlar_types::{DiskName, Name};
use clap::{Arg, Command, FromArgMatches};
use std::any::TypeId;
use std::collections::BTreeMap;
use std::sync::{Arc, mpsc};

/// What an argument can name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Target {
    kinds: &'static [Kind],
    /// Whether the part after an `@` exists already.
    has_snapshot: bool,
}

type Translate = Arc<dyn Fn(Target, &str) -> String + Send + Sync>;

/// Returns a parser that puts cluster names in place of the display names on this process's command line.
pub fn parser() -> Result<Command, CliError> {
    let (sender, typed) = mpsc::channel();
    let collect: Translate = Arc::new(move |target: Target, text: &str| {
        let _ = sender.send((target, text.to_owned()));
        "placeholder".to_owned()
    });
    let lenient = translating(args::parser(), "", &collect);
    // Parsing again reports the other mistake.
    let given = lenient.clone().try_get_matches_from(crate::process_list::arguments());
    let Ok(line) = given.and_then(|given| CommandLine::from_arg_matches(&given)) else {
        return Ok(lenient);
    };
    if tenant::is_chosen(&line, &std::env::var("ASHLAR_API").unwrap_or_default())? {
        return Ok(args::parser());
    }
    let control = super::connect(&Place::or_default(line.global.cluster)?)?;
    let (mut resolver, mut resolved) = (Resolver::new(&control), BTreeMap::new());
    block_on(async {
        for (target, text) in typed.try_iter() {
            let name = resolve(&mut resolver, target, &text).await?;
            resolved.insert((target, text), name);
        }
        Ok(())
    })?;
    // The command may delete the records before its result is printed.
    super::with_names_for("", |names| *names = resolver.names);
    let translate: Translate = Arc::new(move |target: Target, text: &str| resolved[&(target, text.to_owned())].clone());
    Ok(translating(args::parser(), "", &translate))
}

async fn resolve(resolver: &mut Resolver<'_>, target: Target, text: &str) -> Result<String, CliError> {
    let (volume, snapshot) = text.split_once('@').map_or((text, None), |(volume, name)| (volume, Some(name)));
    let volume = resolver.object(target.kinds, Presence::Live, volume).await?;
    Ok(match snapshot {
        Some(name) if target.has_snapshot => format!("{volume}@{}", resolver.snapshot(&volume, name).await?),
        Some(name) => format!("{volume}@{name}"),
        None => volume,
    })
}

fn translating(command: Command, path: &str, translate: &Translate) -> Command {
    let command = command.mut_args(|arg| {
        let Some(target) = target_of(path, &arg) else { return arg };
        let translate = translate.clone();
        let name = move |text: &str| if is_display_name(text) { translate(target, text) } else { text.to_owned() };
        let parsed = arg.get_value_parser().type_id();
        if parsed == TypeId::of::<Name>() {
            arg.value_parser(move |text: &str| name(text).parse::<Name>())
        } else if parsed == TypeId::of::<DiskName>() {
            arg.value_parser(move |text: &str| name(text).parse::<DiskName>())
        } else {
            arg
        }
    });
    command.mut_subcommands(|below| {
        let path = format!("{path} {}", below.get_name());
        translating(below, path.trim_start(), translate)
    })
}

fn target_of(path: &str, arg: &Arg) -> Option<Target> {
    let target = |kinds: &'static [Kind], has_snapshot| Some(Target { kinds, has_snapshot });
    match (path, arg.get_id().as_str(), Argument::of(path, arg)) {
        ("snapshot group show" | "snapshot group delete", "name", _) => target(&[Kind::GroupSnapshot], false),
        (_, _, Some(Argument::Volume)) => target(&[Kind::Volume], false),
        (_, _, Some(Argument::Snapshot | Argument::VolumeOrSnapshot)) => target(&[Kind::Volume], true),
        (_, _, Some(Argument::Mirror)) => target(&[Kind::Volume, Kind::Group], false),
        _ => None,
    }
}
