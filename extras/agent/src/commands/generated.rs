//! Texts that follow from the command line: completions for shells, and manual pages.

use std::io::{self, Write};
use std::path::PathBuf;

use clap::Command;
use clap_complete::Shell;

use crate::failure::Failure;

/// Print the completions for a shell.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  swim completions bash > ~/.local/share/bash-completion/completions/swim
  swim completions zsh > ~/.zfunc/_swim
  swim completions fish > ~/.config/fish/completions/swim.fish")]
pub struct CompletionsArgs {
    #[arg(value_enum)]
    shell: Shell,
}

/// Write the manual pages of all commands.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  swim man | man -l -
  swim man ~/.local/share/man/man1")]
pub struct ManArgs {
    /// The directory for the pages. [default: print the page of swim itself]
    directory: Option<PathBuf>,
}

/// # Errors
///
/// Standard output is closed.
pub fn completions(args: &CompletionsArgs, mut command: Command) -> Result<(), Failure> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut command, "swim", &mut script);
    io::stdout().write_all(&script).map_err(Failure::no_output)
}

/// # Errors
///
/// The directory does not exist or cannot be written, or standard output is closed.
pub fn man(args: ManArgs, command: Command) -> Result<(), Failure> {
    let Some(directory) = args.directory else {
        return clap_mangen::Man::new(command)
            .render(&mut io::stdout())
            .map_err(Failure::no_output);
    };
    clap_mangen::generate_to(command, &directory).map_err(|error| {
        Failure::Runtime(format!("cannot write pages to {}: {error}", directory.display()))
    })
}
