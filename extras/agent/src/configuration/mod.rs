//! Configuration of `swim agent` from environment variables and a TOML file.
//!
//! Each setting from these sources is inserted into the argument list, unless the command line
//! already has that option. As a result, clap validates values and combinations of options in the
//! same way for every source.

mod clap_errors;
mod environment;
mod print_config;
mod toml_file;
pub mod typed;

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::fmt;
use std::path::PathBuf;

use clap::builder::Resettable;
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command};

use crate::cli_error::CliError;
pub use environment::non_empty_env_var;
pub use print_config::DerivedDefault;

/// The only subcommand that reads settings from the environment and from a file.
const AGENT_SUBCOMMAND: &str = "agent";
/// The options of [`ConfigurationArgs`], which control configuration and are not themselves
/// settings.
const META_OPTIONS: [&str; 2] = ["config", "print-config"];

/// The options that select and print the agent's configuration.
#[derive(clap::Args)]
pub struct ConfigurationArgs {
    /// Read settings from this TOML file. Its keys are the long option names, as in
    /// `join = ["db-1", "db-2", "db-3"]`. Environment variables, such as SWIM_JOIN=db-1,db-2,db-3
    /// for --join, override the file. Command-line options override both.
    ///
    /// SWIM_CONFIG also sets the path. Every option that --print-config lists can be set in all
    /// three ways. Options that take KEY=VALUE can also be TOML tables. A table extends to the next
    /// header, so put tables last. The agent refuses a line of a table that could be an option,
    /// unless its key is in quotes.
    ///
    /// In a variable, commas separate list items, and `\,` is a literal comma. Spaces and one pair
    /// of quotes around a value or an item are removed. Quote a value that contains ` # `, which
    /// would look like a comment. A flag is true, yes, on or 1, or false, no, off or 0, in either
    /// case. An empty variable counts as unset, because a template may have left it empty.
    ///
    /// In a path, ~/ is the home directory, but variables such as $HOME are not expanded. A
    /// duration is written as 250ms, 1.5s, 2m, 1h or 7d. The tag `role = "db"` is `role=db`; to
    /// keep spaces or quotes around a value, add another pair of quotes. Apart from the rule for
    /// variables, the value of a state entry is kept exactly, unless there is a space before the
    /// `=`.
    ///
    /// Configuration, key, token and PEM files, and JSON requests, can be UTF-8 with or without a
    /// byte order mark, or UTF-16 with one. Key and token files can have up to 64 KiB, and the
    /// others 1 MiB.
    ///
    /// SIGHUP applies changes to tag, state, service, on, handler-timeout and handlers-without-key.
    /// During the first milliseconds of startup, it terminates the process; systemd avoids that
    /// with Type=notify.
    #[arg(long, value_name = "FILE", display_order = 95)]
    config: Option<PathBuf>,

    /// Print the effective settings and their sources in config file format, then exit.
    #[arg(long, display_order = 96)]
    pub print_config: bool,
}

/// The parsed command line, merged with the settings from the environment and the config file.
pub struct MergedCommandLine {
    command: Command,
    args: Vec<OsString>,
    pub matches: ArgMatches,
    settings: Vec<Setting>,
}

/// An option that was set by an environment variable or in the config file.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Setting {
    /// The long name of the option.
    option: String,
    /// One value per occurrence of the option. Empty for a flag.
    values: Vec<OsString>,
    /// `false` for a flag that is explicitly disabled, or for an empty list.
    is_given: bool,
    source: SettingSource,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum SettingSource {
    EnvVar(String),
    File { path: PathBuf, line: usize },
}

impl MergedCommandLine {
    /// Parses the arguments of this process. Exits the process on `--help` or invalid arguments.
    ///
    /// # Errors
    ///
    /// Returns an error that names the source if a setting from the environment or the config file
    /// is invalid.
    pub fn from_process_args(command: Command) -> Result<Self, CliError> {
        Self::parse(typed::with_typed_paths(command))?
            .map_err(|error| clap_errors::explain(&error).unwrap_or_else(|| error.exit()))
    }

    /// Parses the same arguments again, with the current environment and config file.
    ///
    /// # Errors
    ///
    /// Fails in the same cases as [`from_process_args`](Self::from_process_args).
    pub fn reload(&self) -> Result<Self, CliError> {
        Self::parse(self.command.clone())?
            .map_err(|error| CliError::Usage(clap_errors::summarize(&error)))
    }

    fn parse(command: Command) -> Result<Result<Self, clap::Error>, CliError> {
        let mut args: Vec<_> = std::env::args_os().collect();
        // Global options take no values, so the first other argument is the subcommand.
        let is_option = |arg: &OsString| arg.as_encoded_bytes().starts_with(b"-");
        let subcommand = (1..).zip(args.iter().skip(1)).find(|(_, arg)| !is_option(arg));
        let agent_position = subcommand.filter(|(_, arg)| *arg == AGENT_SUBCOMMAND).map(|it| it.0);
        if agent_position.is_some() {
            reject_stray_characters(&args)?;
        }
        let lenient = without_requires_and_conflicts(&command);
        let given = lenient.clone().try_get_matches_from(&args).ok();
        let settings =
            match given.as_ref().and_then(|given| given.subcommand_matches(AGENT_SUBCOMMAND)) {
                Some(given) => load_settings(&lenient, given)?,
                None => Vec::new(),
            };
        if let Some(position) = agent_position {
            let after = position + 1;
            args.splice(after..after, settings.iter().flat_map(Setting::to_cli_args));
        }
        match command.clone().try_get_matches_from(&args) {
            Ok(matches) => Ok(Ok(Self { command, args, matches, settings })),
            Err(error)
                if settings.is_empty()
                    || !matches!(
                        error.kind(),
                        ErrorKind::ArgumentConflict | ErrorKind::MissingRequiredArgument
                    ) =>
            {
                Ok(Err(clap_errors::hide_credentials(error, agent_position.is_some())))
            }
            Err(error) => Err(option_combination_error(&error, &settings)),
        }
    }

    /// Returns the parsed options of `swim agent`, or `None` for any other subcommand.
    pub fn agent_arg_matches(&self) -> Option<&ArgMatches> {
        self.matches.subcommand_matches(AGENT_SUBCOMMAND)
    }

    /// Returns the names of the options whose settings differ between `self` and `other`.
    pub fn changed_options(&self, other: &Self) -> BTreeSet<String> {
        let values = |line: &Self| {
            let settings = line.settings.iter().filter(|setting| setting.is_given);
            settings.map(|it| (it.option.clone(), it.values.clone())).collect::<BTreeSet<_>>()
        };
        let (ours, theirs) = (values(self), values(other));
        ours.symmetric_difference(&theirs).map(|(option, _)| option.clone()).collect()
    }
}

/// Returns the path in an environment variable, with `~` expanded.
pub fn path_from_env(name: &str) -> Option<Result<PathBuf, CliError>> {
    let path = typed::parse_path(non_empty_env_var(name)?.into());
    Some(path.map_err(|reason| CliError::Usage(format!("{name}: {reason}"))))
}

fn reject_stray_characters(args: &[OsString]) -> Result<(), CliError> {
    for (number, arg) in args.iter().enumerate().skip(1) {
        if let Some(cause) = typed::find_stray_character(&arg.to_string_lossy()) {
            return Err(CliError::Usage(format!("argument {number} {cause}")));
        }
    }
    Ok(())
}

/// Loads and validates the settings from the environment and the config file, skipping the options
/// that are `given` on the command line.
fn load_settings(lenient: &Command, given: &ArgMatches) -> Result<Vec<Setting>, CliError> {
    let env_settings = configurable_options(lenient).filter_map(environment::read);
    let mut settings = env_settings.collect::<Result<Vec<_>, _>>()?;
    let path = given.get_one::<PathBuf>("config").cloned().map(Ok);
    let path = path.or_else(|| path_from_env(&environment::variable_name("config")));
    if let Some(path) = path.transpose()? {
        let mut in_file = toml_file::read(&path, lenient)?;
        in_file.retain(|setting| settings.iter().all(|other| other.option != setting.option));
        settings.extend(in_file);
    }
    let is_given =
        |arg: &&Arg| given.value_source(arg.get_id().as_str()) == Some(ValueSource::CommandLine);
    let given: Vec<_> =
        configurable_options(lenient).filter(is_given).filter_map(Arg::get_long).collect();
    settings.retain(|setting| !given.contains(&setting.option.as_str()));
    for setting in &settings {
        setting.validate(lenient).map_err(|reason| setting.source.usage_error(&reason))?;
    }
    Ok(settings)
}

/// Returns `command` without its `requires` and `conflicts_with` rules. The command line, the
/// environment and the config file are first parsed separately, and these rules would reject an
/// option that requires an option from another source.
fn without_requires_and_conflicts(command: &Command) -> Command {
    let unconstrain = |arg: Arg| arg.requires(Resettable::Reset).conflicts_with(Resettable::Reset);
    command.clone().mut_subcommand(AGENT_SUBCOMMAND, |agent| agent.mut_args(unconstrain))
}

/// Returns the options that can be set by an environment variable or in the config file.
fn configurable_options(command: &Command) -> impl Iterator<Item = &Arg> {
    let arguments =
        command.find_subcommand(AGENT_SUBCOMMAND).into_iter().flat_map(Command::get_arguments);
    arguments.filter(|arg| arg.get_long().is_some_and(|name| !META_OPTIONS.contains(&name)))
}

fn is_flag(arg: &Arg) -> bool {
    matches!(arg.get_action(), ArgAction::SetTrue)
}

fn is_repeatable(arg: &Arg) -> bool {
    matches!(arg.get_action(), ArgAction::Append)
}

fn option_combination_error(error: &clap::Error, settings: &[Setting]) -> CliError {
    let sources = settings.iter().filter(|setting| setting.is_given);
    let sources = sources.map(|Setting { option, source, .. }| format!("--{option} from {source}"));
    let sources = sources.collect::<Vec<_>>().join(", ");
    CliError::Usage(format!(
        "{}; other options in effect: {sources}",
        clap_errors::summarize(error)
    ))
}

/// Formats the argument `--option=value`.
fn option_to_cli_arg(option: &str, value: &OsStr) -> OsString {
    let mut arg = OsString::from(format!("--{option}="));
    arg.push(value);
    arg
}

impl Setting {
    /// Parses the values one at a time, so that an error can point to one without quoting it.
    fn validate(&self, lenient: &Command) -> Result<(), String> {
        let mut command = lenient.clone();
        for (number, value) in (1..).zip(self.to_cli_args()) {
            let args = ["swim".into(), AGENT_SUBCOMMAND.into(), value];
            let Err(error) = command.try_get_matches_from_mut(args) else { continue };
            let reason = clap_errors::summarize(&clap_errors::hide_credentials(error, true));
            return Err(match self.values.len() {
                0 | 1 => reason,
                _ => format!("item {number}: {reason}"),
            });
        }
        Ok(())
    }

    fn to_cli_args(&self) -> Vec<OsString> {
        match &self.values[..] {
            [] if self.is_given => vec![format!("--{}", self.option).into()],
            values => values.iter().map(|value| option_to_cli_arg(&self.option, value)).collect(),
        }
    }
}

impl SettingSource {
    fn usage_error(&self, reason: &str) -> CliError {
        CliError::Usage(format!("{self}: {reason}"))
    }
}

impl fmt::Display for SettingSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::EnvVar(name) => f.write_str(name),
            Self::File { path, line } => write!(f, "{}:{line}", path.display()),
        }
    }
}
