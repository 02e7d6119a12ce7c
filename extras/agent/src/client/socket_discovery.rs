//! Naming and discovery of the control sockets of the agents on this machine.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use swim_tokio::NodeId;
use tokio::time::timeout;

use super::Client;
use super::endpoint::Endpoint;
use super::socket_directories::{candidate_directories, is_trusted};
use crate::cli_error::CliError;
use crate::print::quote_if_needed;

/// The longest agent name that is used as a socket file name. For a longer name the member ID is
/// used instead, because a Unix socket path is limited to 107 bytes.
const MAX_STEM_LEN: usize = 40;
const EXTENSION: &str = "sock";
/// How long to wait for an agent to report its name. A suspended agent never responds.
const NAME_TIMEOUT: Duration = Duration::from_secs(1);

/// Finds the endpoint of the agent called `name`, or of the only running agent if `name` is `None`.
///
/// # Errors
///
/// Returns an error if no agent matches, or if more than one does.
pub async fn find_agent_endpoint(name: Option<&str>) -> Result<Endpoint, CliError> {
    let mut running = running_agents().await;
    let stem = name.map(socket_file_stem);
    running.retain(|(path, _)| {
        stem.as_ref().is_none_or(|stem| path.file_stem() == Some(stem.as_ref()))
    });
    match (running.len(), name) {
        (0, Some(name)) => Err(CliError::Runtime(format!(
            "no agent named {name:?} is accessible to this user on this machine; run \
             `swim members` without --agent to list the available agents"
        ))),
        (0, None) => Err(CliError::Runtime(
            "no running agent found for this user on this machine; start one with `swim agent`, \
             or pass the path of its socket with --control"
                .to_owned(),
        )),
        (1, _) => Ok(running.remove(0).1),
        _ => {
            let mut names = Vec::new();
            for (path, endpoint) in running {
                names.push(fetch_agent_name(&path, endpoint).await);
            }
            let names = names.join(", ");
            Err(CliError::Usage(format!("multiple agents found; choose one with --agent: {names}")))
        }
    }
}

/// Asks an agent for its name. Falls back to the socket's file name if the agent does not respond.
async fn fetch_agent_name(path: &Path, endpoint: Endpoint) -> String {
    let client = Client::new(endpoint);
    match timeout(NAME_TIMEOUT, client.fetch_process_info()).await {
        Ok(Ok(process)) => quote_if_needed(&process.name).into_owned(),
        _ => path.file_stem().unwrap_or_default().to_string_lossy().into_owned(),
    }
}

/// Returns the socket path and endpoint of every running agent that this user can connect to.
async fn running_agents() -> Vec<(PathBuf, Endpoint)> {
    let directories = candidate_directories().into_iter().filter(|path| is_trusted(path));
    let files = directories.filter_map(|path| fs::read_dir(path).ok()).flatten().flatten();
    let mut paths: Vec<_> = files.map(|entry| entry.path()).collect();
    paths.retain(|path| path.extension().is_some_and(|extension| extension == EXTENSION));
    paths.sort();
    let mut running = Vec::new();
    for path in paths {
        if let Ok(endpoint) = Endpoint::from_path(&path)
            && endpoint.connect().await.is_ok()
        {
            running.push((path, endpoint));
        }
    }
    running
}

/// Returns the file name of the control socket for the agent called `name`.
pub fn socket_file_name(name: &str) -> String {
    format!("{}.{EXTENSION}", socket_file_stem(name))
}

fn socket_file_stem(name: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    let is_short = (1..=MAX_STEM_LEN).contains(&name.len());
    match is_short && !name.starts_with('.') && name.bytes().all(is_plain) {
        true => name.to_owned(),
        false => NodeId::from_name(name).to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_agent_name_maps_to_a_file_inside_the_directory() {
        assert_eq!(socket_file_name("db-1.example.org"), "db-1.example.org.sock");
        for name in ["", "..", "a/b", "ä", "a b", &"n".repeat(128)] {
            let file = socket_file_name(name);
            assert!(file.len() <= MAX_STEM_LEN + 5 && !file.starts_with('.'), "{file}");
            assert!(!file.contains('/') && file.is_ascii(), "{file}");
        }
    }
}
