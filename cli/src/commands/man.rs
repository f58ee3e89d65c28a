//! `redquorum man`: manual pages, generated from the help.

use std::fmt::Write as _;
use std::path::Path;

use clap_mangen::Man;

use crate::exit::{CODES, Failure};
use crate::output::file::{AtomicFile, MODE_PUBLIC};

/// Renders the man page of the subcommand `name`, or the top-level page.
pub fn page(mut cli: clap::Command, name: Option<&str>) -> Result<Vec<u8>, Failure> {
    cli.build();
    let Some(name) = name else { return Ok(render(&cli)?) };
    let command = cli.find_subcommand(name).filter(|command| command.get_name() != "help");
    match command {
        Some(command) => Ok(render(command)?),
        None => Err(Failure::usage(format!("there is no command \"{name}\""))
            .next("`redquorum --help` lists them")),
    }
}

/// Writes all pages into `folder`, under the file names that `man` expects.
pub fn write_all(mut cli: clap::Command, folder: &Path) -> Result<(), Failure> {
    std::fs::create_dir_all(folder)?;
    cli.build();
    let commands = cli.get_subcommands().filter(|command| command.get_name() != "help");
    for command in std::iter::once(&cli).chain(commands) {
        AtomicFile::new(&folder.join(format!("{}.1", title(command))), MODE_PUBLIC)?
            .finish(&render(command)?)?;
    }
    Ok(())
}

fn title(command: &clap::Command) -> String {
    match command.get_name() {
        "redquorum" => "redquorum".to_owned(),
        name => format!("redquorum-{name}"),
    }
}

fn render(command: &clap::Command) -> std::io::Result<Vec<u8>> {
    let title = title(command);
    let man =
        Man::new(command.clone()).title(title.to_uppercase()).section("1").manual("redquorum");

    let mut text = Vec::new();
    man.render_title(&mut text)?;
    man.render_name_section(&mut text)?;
    man.render_synopsis_section(&mut text)?;
    man.render_description_section(&mut text)?;
    man.render_options_section(&mut text)?;
    let is_root = title == "redquorum";
    if is_root {
        man.render_subcommands_section(&mut text)?;
    }

    let mut rest = String::new();
    // Each block of the text after the help's options becomes a section. The exit codes are
    // skipped, because they are listed in full below.
    let help = command.get_after_long_help().or_else(|| command.get_after_help());
    let help = help.map(ToString::to_string).unwrap_or_default();
    for block in help.split("\n\n").filter(|block| !block.starts_with("Exit codes")) {
        match block.split_once('\n').filter(|(head, _)| head.ends_with(':')) {
            Some((head, lines)) => section(&mut rest, head.trim_end_matches(':'), lines),
            None => section(&mut rest, "Notes", block),
        }
    }

    let codes = CODES.iter().map(|(code, meaning)| format!("  {code:<6} {meaning}"));
    section(&mut rest, "Exit status", &codes.collect::<Vec<_>>().join("\n"));
    let others = if is_root {
        "redquorum-run(1), redquorum-status(1), redquorum-doctor(1)"
    } else {
        "redquorum(1)"
    };
    section(&mut rest, "See also", others);

    text.extend(rest.bytes());
    Ok(text)
}

/// Appends a section of preformatted lines.
fn section(text: &mut String, title: &str, lines: &str) {
    let _ = write!(text, ".SH \"{}\"\n.nf\n", title.to_uppercase());
    for line in lines.lines() {
        let line = line
            .replace('\\', "\\e")
            .replace('-', "\\-")
            .replace('\'', "\\(aq")
            .replace('`', "\\(ga");
        // roff would interpret a leading dot as a request.
        let guard = if line.starts_with('.') { "\\&" } else { "" };
        let _ = writeln!(text, "{guard}{line}");
    }
    text.push_str(".fi\n");
}
