//! The settings of `swim agent` from the environment and from a file.
//!
//! They become arguments of the command line, unless it has these options already. So clap checks
//! values and combinations in the same way, whatever their source.

mod file;
mod print;

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::fmt;
use std::path::PathBuf;

use clap::builder::Resettable;
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command};

use crate::failure::Failure;
pub use print::Derived;

/// The command that has settings.
const AGENT: &str = "agent";
/// The options below. A file or a variable cannot contain them.
const NOT_SETTINGS: [&str; 2] = ["config", "print-config"];
/// Variables with this prefix that belong to no option are ignored: Kubernetes sets some in every
/// container, if there is a service named `swim`.
const VARIABLE_PREFIX: &str = "SWIM_";

/// Where an agent reads its settings.
#[derive(clap::Args)]
pub struct ConfigurationArgs {
    /// Read settings from this TOML file. Its keys are the names of these options:
    /// `join = ["db-1", "db-2"]`. Environment variables override the file: SWIM_JOIN=db-1,db-2 for
    /// --join. Options override both.
    #[arg(long, value_name = "FILE", display_order = 95)]
    config: Option<PathBuf>,

    /// Print the settings in force and their sources, in the form of that file, and end.
    #[arg(long, display_order = 96)]
    pub print_config: bool,
}

/// The command line, completed by the settings from other sources.
pub struct CommandLine {
    command: Command,
    words: Vec<OsString>,
    pub matches: ArgMatches,
    settings: Vec<Setting>,
}

/// An option that is not on the command line.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Setting {
    /// Its long name.
    option: String,
    /// One value for each time that the option is repeated. A flag has none.
    values: Vec<OsString>,
    /// False for a flag that is switched off.
    is_given: bool,
    source: Source,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Source {
    Variable(String),
    File { path: PathBuf, line: usize },
}

impl CommandLine {
    /// Parses the arguments of this process. Ends it for `--help` and for invalid arguments.
    ///
    /// # Errors
    ///
    /// A setting from another source is invalid. The message names the source.
    pub fn read(command: Command) -> Result<Self, Failure> {
        Ok(Self::parse(command)?.unwrap_or_else(|error| error.exit()))
    }

    /// The same arguments, with the settings that other sources have now.
    ///
    /// # Errors
    ///
    /// As [`read`](Self::read).
    pub fn read_again(&self) -> Result<Self, Failure> {
        Self::parse(self.command.clone())?.map_err(|error| Failure::Usage(reason(&error)))
    }

    fn parse(command: Command) -> Result<Result<Self, clap::Error>, Failure> {
        let mut words: Vec<_> = std::env::args_os().collect();
        let lenient = lenient(&command);
        let given = lenient.clone().try_get_matches_from(&words).ok();
        let settings = match given.as_ref().and_then(|given| given.subcommand_matches(AGENT)) {
            Some(given) => missing_settings(&lenient, given)?,
            None => Vec::new(),
        };
        // No option before the name of the command has a value.
        if let Some(position) = words.iter().position(|word| word == AGENT) {
            let after = position + 1;
            words.splice(after..after, settings.iter().flat_map(Setting::words));
        }
        match command.clone().try_get_matches_from(&words) {
            Ok(matches) => Ok(Ok(Self { command, words, matches, settings })),
            Err(error)
                if settings.is_empty()
                    || !matches!(
                        error.kind(),
                        ErrorKind::ArgumentConflict | ErrorKind::MissingRequiredArgument
                    ) =>
            {
                Ok(Err(error))
            }
            Err(error) => Err(invalid_combination(&error, &settings)),
        }
    }

    /// The options of `swim agent`.
    pub fn agent(&self) -> Option<&ArgMatches> {
        self.matches.subcommand_matches(AGENT)
    }

    /// The names of the options whose settings differ from those of `other`.
    pub fn differences(&self, other: &Self) -> BTreeSet<String> {
        let values = |line: &Self| {
            let settings = line.settings.iter().filter(|setting| setting.is_given);
            settings.map(|it| (it.option.clone(), it.values.clone())).collect::<BTreeSet<_>>()
        };
        let (own, others) = (values(self), values(other));
        own.symmetric_difference(&others).map(|(option, _)| option.clone()).collect()
    }
}

/// The settings of other sources for options that are not `given`. Checks their values.
fn missing_settings(lenient: &Command, given: &ArgMatches) -> Result<Vec<Setting>, Failure> {
    let from_variables = options(lenient).filter_map(Setting::from_variable);
    let mut settings = from_variables.collect::<Result<Vec<_>, _>>()?;
    let path = given.get_one::<PathBuf>("config").cloned();
    if let Some(path) = path.or_else(|| variable(&variable_name("config")).map(PathBuf::from)) {
        let mut in_file = file::read(&path, lenient)?;
        in_file.retain(|setting| settings.iter().all(|other| other.option != setting.option));
        settings.extend(in_file);
    }
    let is_given =
        |arg: &&Arg| given.value_source(arg.get_id().as_str()) == Some(ValueSource::CommandLine);
    let given: Vec<_> = options(lenient).filter(is_given).filter_map(Arg::get_long).collect();
    settings.retain(|setting| !given.contains(&setting.option.as_str()));
    for setting in &settings {
        let words = ["swim", AGENT].map(OsString::from).into_iter().chain(setting.words());
        let parsed = lenient.clone().try_get_matches_from(words);
        parsed.map_err(|error| setting.source.invalid(&reason(&error)))?;
    }
    Ok(settings)
}

/// Without the rules for combinations: an option can depend on one from another source.
fn lenient(command: &Command) -> Command {
    let free = |arg: Arg| arg.requires(Resettable::Reset).conflicts_with(Resettable::Reset);
    command.clone().mut_subcommand(AGENT, |agent| agent.mut_args(free))
}

/// The options that other sources can set.
fn options(command: &Command) -> impl Iterator<Item = &Arg> {
    let arguments = command.find_subcommand(AGENT).into_iter().flat_map(Command::get_arguments);
    arguments.filter(|arg| arg.get_long().is_some_and(|name| !NOT_SETTINGS.contains(&name)))
}

fn is_flag(arg: &Arg) -> bool {
    matches!(arg.get_action(), ArgAction::SetTrue)
}

fn is_list(arg: &Arg) -> bool {
    matches!(arg.get_action(), ArgAction::Append)
}

fn invalid_combination(error: &clap::Error, settings: &[Setting]) -> Failure {
    let sources = settings.iter().filter(|setting| setting.is_given);
    let sources = sources.map(|Setting { option, source, .. }| format!("--{option} from {source}"));
    let sources = sources.collect::<Vec<_>>().join(", ");
    Failure::Usage(format!("{}; in force are also {sources}", reason(error)))
}

/// The first paragraph of an error, on one line.
fn reason(error: &clap::Error) -> String {
    let text = error.to_string();
    let paragraph = text.split("\n\n").next().unwrap_or_default();
    let words: Vec<_> = paragraph.split_whitespace().skip_while(|word| *word == "error:").collect();
    words.join(" ")
}

/// `SWIM_PROBE_INTERVAL` for `--probe-interval`.
fn variable_name(option: &str) -> String {
    format!("{VARIABLE_PREFIX}{}", option.replace('-', "_").to_ascii_uppercase())
}

/// An environment variable. An empty one counts as not set.
pub fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

/// Splits a list at its commas. `\,` is a comma in a value.
fn split(text: &str) -> Vec<OsString> {
    // No variable contains a zero byte.
    let escaped = text.replace("\\,", "\0");
    escaped.split(',').map(|value| value.replace('\0', ",").into()).collect()
}

/// `--option=value`
fn with_value(option: &str, value: &OsStr) -> OsString {
    let mut word = OsString::from(format!("--{option}="));
    word.push(value);
    word
}

impl Setting {
    /// An error if it is a flag with an unknown value.
    fn from_variable(arg: &Arg) -> Option<Result<Self, Failure>> {
        let option = arg.get_long()?.to_owned();
        let name = variable_name(&option);
        let value = variable(&name)?;
        let source = Source::Variable(name);
        let (values, is_given) = match value.to_str() {
            Some("true" | "1") if is_flag(arg) => (Vec::new(), true),
            Some("false" | "0") if is_flag(arg) => (Vec::new(), false),
            _ if is_flag(arg) => return Some(Err(source.invalid("expected true or false"))),
            Some(text) if is_list(arg) => (split(text), true),
            _ => (vec![value], true),
        };
        Some(Ok(Self { option, values, is_given, source }))
    }

    fn words(&self) -> Vec<OsString> {
        match &self.values[..] {
            [] if self.is_given => vec![format!("--{}", self.option).into()],
            values => values.iter().map(|value| with_value(&self.option, value)).collect(),
        }
    }
}

impl Source {
    fn invalid(&self, reason: &str) -> Failure {
        Failure::Usage(format!("{self}: {reason}"))
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Variable(name) => f.write_str(name),
            Self::File { path, line } => write!(f, "{}:{line}", path.display()),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn no_option_has_a_variable_that_kubernetes_sets_for_a_service() {
        for arg in options(&crate::Cli::command()) {
            let name = variable_name(arg.get_long().unwrap());
            let is_of_service = ["_SERVICE_HOST", "_PORT"].iter().any(|end| name.ends_with(end));
            assert!(!is_of_service && !name.contains("_PORT_"), "{name}");
        }
    }

    #[test]
    fn a_list_is_split_at_commas_without_a_backslash() {
        assert_eq!(split("db-1"), ["db-1"]);
        assert_eq!(split("a=1,b=2"), ["a=1", "b=2"]);
        assert_eq!(split(r"a=1\,2,b=\x"), ["a=1,2", r"b=\x"]);
        assert_eq!(split(r"a\,b\,c=./run"), ["a,b,c=./run"]);
        assert_eq!(split("a,"), ["a", ""]);
    }
}
