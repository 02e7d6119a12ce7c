//! Where agents have their sockets, so that commands find them.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use swim_tokio::NodeId;
use tokio::time::timeout;

use super::Client;
use super::directories::{directories, is_trusted};
use super::place::Place;
use crate::failure::Failure;
use crate::print::quoted;

/// Longer names are replaced by the id of the member: the path of a socket has at most 107 bytes.
const STEM_LEN_MAX: usize = 40;
const EXTENSION: &str = "sock";
/// How long an agent may take to tell its name. One whose process is stopped does not.
const NAME_TIMEOUT: Duration = Duration::from_secs(1);

/// The agent `name`, or the only agent that runs.
///
/// # Errors
///
/// There is none, or there are several.
pub async fn find(name: Option<&str>) -> Result<Place, Failure> {
    let mut running = running().await;
    let stem = name.map(stem);
    running.retain(|(path, _)| {
        stem.as_ref().is_none_or(|stem| path.file_stem() == Some(stem.as_ref()))
    });
    match (running.len(), name) {
        (0, Some(name)) => Err(Failure::Runtime(format!(
            "no agent named {name:?} takes commands from this user on this machine; `swim members` \
             without --agent names those that do"
        ))),
        (0, None) => Err(Failure::Runtime(
            "no agent takes commands from this user on this machine: start one with `swim agent`, \
             or name its socket with --control"
                .to_owned(),
        )),
        (1, _) => Ok(running.remove(0).1),
        _ => {
            let mut names = Vec::new();
            for (path, place) in running {
                names.push(name_at(&path, place).await);
            }
            let names = names.join(", ");
            Err(Failure::Usage(format!("several agents run, choose one with --agent: {names}")))
        }
    }
}

/// The name of the agent, or that of the file if the agent does not answer.
async fn name_at(path: &Path, place: Place) -> String {
    let client = Client::new(place);
    match timeout(NAME_TIMEOUT, client.process()).await {
        Ok(Ok(process)) => quoted(&process.name).into_owned(),
        _ => path.file_stem().unwrap_or_default().to_string_lossy().into_owned(),
    }
}

/// All running agents that this user may ask, with the paths of their sockets.
async fn running() -> Vec<(PathBuf, Place)> {
    let directories = directories().into_iter().filter(|path| is_trusted(path));
    let files = directories.filter_map(|path| fs::read_dir(path).ok()).flatten().flatten();
    let mut paths: Vec<_> = files.map(|entry| entry.path()).collect();
    paths.retain(|path| path.extension().is_some_and(|end| end == EXTENSION));
    paths.sort();
    let mut running = Vec::new();
    for path in paths {
        if let Ok(place) = Place::at(&path)
            && place.connect().await.is_ok()
        {
            running.push((path, place));
        }
    }
    running
}

/// The file of the agent `name`.
pub fn file_name(name: &str) -> String {
    format!("{}.{EXTENSION}", stem(name))
}

fn stem(name: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    let is_short = (1..=STEM_LEN_MAX).contains(&name.len());
    match is_short && !name.starts_with('.') && name.bytes().all(is_plain) {
        true => name.to_owned(),
        false => NodeId::from_name(name).to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_has_a_file_in_the_directory() {
        assert_eq!(file_name("db-1.example.org"), "db-1.example.org.sock");
        for name in ["", "..", "a/b", "ä", "a b", &"n".repeat(128)] {
            let file = file_name(name);
            assert!(file.len() <= STEM_LEN_MAX + 5 && !file.starts_with('.'), "{file}");
            assert!(!file.contains('/') && file.is_ascii(), "{file}");
        }
    }
}
