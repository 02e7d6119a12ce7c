//! `swim completions` and `swim man`: generate shell completions and man pages from the
//! command-line definition.

use std::io::{self, Write};
use std::path::PathBuf;

use clap::Command;
use clap_complete::Shell;

use crate::cli_error::CliError;

/// Print a shell completion script.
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

/// Generate man pages for all commands.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  swim man | man -l -
  swim man ~/.local/share/man/man1")]
pub struct ManArgs {
    /// The directory to write the pages to. [default: print only the main page to standard output]
    directory: Option<PathBuf>,
}

/// # Errors
///
/// Returns an error if standard output is closed.
pub fn print_completions(args: &CompletionsArgs, mut command: Command) -> Result<(), CliError> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut command, "swim", &mut script);
    io::stdout().write_all(&script).map_err(CliError::stdout_write_failed)
}

/// # Errors
///
/// Returns an error if the directory does not exist or is not writable, or if standard output is
/// closed.
pub fn write_man_pages(args: ManArgs, command: Command) -> Result<(), CliError> {
    let Some(directory) = args.directory else {
        return clap_mangen::Man::new(command)
            .render(&mut io::stdout())
            .map_err(CliError::stdout_write_failed);
    };
    clap_mangen::generate_to(command, &directory).map_err(|error| {
        CliError::Runtime(format!("cannot write man pages to {}: {error}", directory.display()))
    })
}
