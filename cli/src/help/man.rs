//! Writes one manual page for each command.

use super::{ENVIRONMENT, EXIT_STATUSES, documented, examples, full_name, visible};
use crate::error::CliError;
use clap::Command;
use clap_mangen::Man;
use clap_mangen::roff::{Roff, bold, roman};
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::Path;

pub fn write_all(directory: &Path) -> Result<(), CliError> {
    std::fs::create_dir_all(directory).map_err(|source| CliError::File {
        action: "create",
        path: directory.to_owned(),
        source,
    })?;
    for command in visible(&documented()) {
        let name = full_name(command).replace(' ', "-");
        let path = directory.join(format!("{name}.1"));
        let written = File::create(&path).and_then(|file| write_page(command, &name, &mut BufWriter::new(file)));
        written.map_err(|source| CliError::File { action: "write", path, source })?;
    }
    Ok(())
}

fn write_page(command: &Command, name: &str, out: &mut dyn Write) -> io::Result<()> {
    // The default synopsis joins alternative options into one word, which groff cannot break.
    let usage = command.clone().render_usage().to_string().replacen("Usage: ", "", 1);
    let page = Man::new(command.clone().override_usage(usage))
        .title(name.to_uppercase())
        .date(env!("ASHLAR_COMMIT_DATE"))
        .source(format!("Ashlar {}", ashlar_types::VERSION))
        .manual("Ashlar Manual");
    page.render_title(out)?;
    // No hyphenation or justification: both garble options and paths. groff restores them from HY and AD.
    out.write_all(b".nr HY 0\n.nh\n.ds AD l\n.ad l\n")?;
    page.render_name_section(out)?;
    page.render_synopsis_section(out)?;
    page.render_description_section(out)?;
    page.render_options_section(out)?;
    if command.has_subcommands() {
        page.render_subcommands_section(out)?;
    }
    closing_sections(command).to_writer(out)?;
    out.flush()
}

fn closing_sections(command: &Command) -> Roff {
    let mut roff = Roff::new();
    if let Some(notes) = command.get_after_help() {
        verbatim(&mut roff, "NOTES", notes.to_string().lines());
    }
    verbatim(&mut roff, "EXAMPLES", examples(full_name(command)));
    if let Some((parent, _)) = full_name(command).rsplit_once(' ') {
        roff.control("SH", ["SEE ALSO"]).text([bold(parent.replace(' ', "-")), roman("(1)")]);
    } else {
        definitions(&mut roff, "EXIT STATUS", &EXIT_STATUSES);
        definitions(&mut roff, "ENVIRONMENT", &ENVIRONMENT);
    }
    roff
}

fn verbatim<'a>(roff: &mut Roff, title: &str, lines: impl Iterator<Item = &'a str>) {
    roff.control("SH", [title]).control("nf", []);
    for line in lines {
        roff.text([roman(line)]);
    }
    roff.control("fi", []);
}

fn definitions(roff: &mut Roff, title: &str, entries: &[(&str, &str)]) {
    roff.control("SH", [title]);
    for (term, meaning) in entries {
        roff.control("TP", []).text([bold(*term)]).text([roman(*meaning)]);
    }
}
