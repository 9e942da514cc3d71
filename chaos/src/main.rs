//! The program that `ashlar chaos sim` runs. It has some more options, for the simulator's own tests.

use ashlar_chaos::{Aim, Options, Plant, Summary};
use serde_json::{Value, json};
use std::fmt::Display;
use std::io::{self, Write};
use std::process::ExitCode;

/// As in `ashlar`; a tenth of a seed's time is spent in the system's.
#[global_allocator]
static GLOBAL: mimalloc::MiMalloc = mimalloc::MiMalloc;

const USAGE: &str =
    "usage: ashlar-chaos sim [--seeds N] [--first-seed N] [--seed N] [--plant NAME] [--aim NAME] [--ec] [--primary-reads] [--hybrid true|false] [--apart] [--features N] [--pairs] [--jobs N] [--trace] [--json]
       ashlar-chaos plants [--seeds N]     finds each planted bug";

struct Arguments {
    command: String,
    first_seed: u64,
    seeds: u64,
    jobs: usize,
    /// Prints what the seeds have covered, and fails if a pair of features has never met.
    needs_pairs: bool,
    is_json: bool,
    options: Options,
}

fn main() -> ExitCode {
    match parse(std::env::args().skip(1)) {
        Ok(arguments) if arguments.command == "plants" => find_plants(&arguments),
        Ok(arguments) => simulate(&arguments),
        Err(error) => {
            eprintln!("{error}\n{USAGE}");
            ExitCode::from(2)
        }
    }
}

fn parse(mut words: impl Iterator<Item = String>) -> Result<Arguments, String> {
    let command = words.next().filter(|c| c == "sim" || c == "plants").ok_or("sim or plants?")?;
    let seeds = if command == "plants" { 5000 } else { 100 };
    let jobs = std::thread::available_parallelism().map_or(1, usize::from);
    let options = Options::default();
    let mut arguments = Arguments { command, first_seed: 0, seeds, jobs, needs_pairs: false, is_json: false, options };
    while let Some(word) = words.next() {
        if matches!(word.as_str(), "--trace" | "--ec" | "--primary-reads" | "--apart" | "--pairs" | "--json") {
            arguments.is_json |= word == "--json";
            arguments.options.keeps_features_apart |= word == "--apart";
            arguments.needs_pairs |= word == "--pairs";
            arguments.options.trace |= word == "--trace";
            arguments.options.is_coded |= word == "--ec";
            arguments.options.primary_reads |= word == "--primary-reads";
            continue;
        }
        let value = words.next().ok_or_else(|| format!("{word} needs a value"))?;
        let number = || value.parse::<u64>().map_err(|_| format!("{word} takes a number, not {value:?}"));
        match word.as_str() {
            "--seeds" => match number()? {
                // None that failed among none would look like a success.
                0 => return Err("--seeds takes a number from 1".to_owned()),
                seeds => arguments.seeds = seeds,
            },
            "--first-seed" => arguments.first_seed = number()?,
            "--seed" => (arguments.first_seed, arguments.seeds) = (number()?, 1),
            "--jobs" => arguments.jobs = usize::try_from(number()?).map_err(|e| e.to_string())?,
            "--plant" => arguments.options.plant = Some(value.parse::<Plant>().map_err(|e| e.to_string())?),
            "--features" => arguments.options.features = Some(usize::try_from(number()?).map_err(|e| e.to_string())?),
            "--hybrid" => arguments.options.is_hybrid = Some(value.parse().map_err(|e| format!("--hybrid: {e}"))?),
            "--aim" => arguments.options.aim = Some(value.parse::<Aim>().map_err(|e| e.to_string())?),
            _ => return Err(format!("unknown option {word}")),
        }
    }
    if arguments.options.aim == Some(Aim::Flash) && arguments.options.is_hybrid == Some(false) {
        return Err("--aim flash needs hybrid OSDs".to_owned());
    }
    Ok(arguments)
}

fn simulate(arguments: &Arguments) -> ExitCode {
    let one = arguments.seeds == 1;
    // A trace of two seeds at a time could not be read.
    let jobs = if arguments.options.trace { 1 } else { arguments.jobs };
    let summary: Summary =
        ashlar_chaos::run(arguments.first_seed, arguments.seeds, arguments.options, jobs, |report| {
            if !arguments.is_json && (one || report.failure.is_some()) {
                print_line(report);
            }
        });
    let mut missing = Vec::new();
    if arguments.is_json {
        print_line(to_json(arguments.first_seed, &summary));
    } else {
        if arguments.needs_pairs {
            print_counts(&summary);
            missing = summary.pairs.missing();
            missing.iter().for_each(|(one, other)| print_line(format_args!("{one:?} and {other:?} have never met")));
        }
        print_line(&summary);
    }
    if !summary.failures.is_empty() {
        eprintln!("ashlar: {} of {} seeds failed", summary.failures.len(), summary.seeds);
    }
    ExitCode::from(u8::from(!summary.failures.is_empty() || !missing.is_empty()))
}

fn print_counts(summary: &Summary) {
    let Summary { events, requests, local_reads, spread_reads, crashes, registers, unknown, skipped_restores, .. } =
        summary;
    print_line(format_args!(
        "{events} events, {requests} requests ({local_reads} local and {spread_reads} spread reads), {crashes} crashes, \
         {registers} blocks checked ({unknown} undecided), {skipped_restores} restores skipped\n{}",
        summary.pairs
    ));
}

/// A reader that has gone away, such as `head`, is no failure.
fn print_line(line: impl Display) {
    if let Err(error) = writeln!(io::stdout(), "{line}")
        && error.kind() != io::ErrorKind::BrokenPipe
    {
        eprintln!("cannot write to standard output: {error}");
        std::process::exit(1);
    }
}

fn to_json(first_seed: u64, summary: &Summary) -> Value {
    let failures = summary.failures.iter().map(|report| {
        let reason = report.failure.as_ref().map(ToString::to_string);
        json!({ "seed": report.seed, "replay": report.replay(), "reason": reason })
    });
    json!({
        "first_seed": first_seed,
        "seeds": summary.seeds,
        "failed": summary.failures.len(),
        "failures": Vec::from_iter(failures),
        "events": summary.events,
        "requests": summary.requests,
        "crashes": summary.crashes,
        "blocks_checked": summary.registers,
    })
}

fn find_plants(arguments: &Arguments) -> ExitCode {
    let mut missed = 0;
    for plant in Plant::ALL {
        match ashlar_chaos::find_plant(*plant, 0..arguments.seeds, arguments.jobs) {
            Some((seeds, report)) => println!("{plant}: found after {seeds} seeds; {report}"),
            None => {
                missed += 1;
                println!("{plant}: not found in {} seeds", arguments.seeds);
            }
        }
    }
    ExitCode::from(u8::from(missed > 0))
}
