//! The control socket file, through which CLI commands find the agent.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use super::authorization::AccessPolicy;
use super::http_server::Listener;
use super::loopback_listener;
#[cfg(unix)]
use super::unix_listener;
use crate::cli_error::CliError;
use crate::client::endpoint::Endpoint;
use crate::client::socket_directories::{candidate_directories, create_and_lock};
use crate::client::socket_discovery::socket_file_name;
use crate::client::{AgentProcessInfo, Client};
use crate::print::quote_if_needed;
use crate::stderr;

/// An agent's socket file, which is removed on drop.
pub struct SocketFile(PathBuf);

impl SocketFile {
    /// Opens the control socket of the agent `name`, either at `path` or in the first usable
    /// default directory. If no directory is usable, prints a warning to standard error and returns
    /// `None`.
    ///
    /// # Errors
    ///
    /// Returns an error if a running agent is using the socket, or if `path` is unusable.
    pub async fn open(
        path: Option<&Path>,
        name: &str,
        over_loopback: bool,
    ) -> Result<Option<(Self, Listener, AccessPolicy)>, CliError> {
        if let Some(path) = path {
            return match bind(path, over_loopback).await {
                Ok((listener, access)) => Ok(Some((Self(path.to_owned()), listener, access))),
                Err(error) if error.kind() == ErrorKind::AddrInUse => {
                    Err(socket_in_use_error(path).await)
                }
                Err(error) => Err(CliError::Runtime(format!(
                    "cannot open {}: {error}; choose another --control, or --no-control",
                    path.display()
                ))),
            };
        }
        let mut errors = Vec::new();
        for directory in candidate_directories() {
            let path = directory.join(socket_file_name(name));
            let bound = match create_and_lock(&directory) {
                Ok(_lock) => bind(&path, over_loopback).await,
                Err(error) => Err(error),
            };
            match bound {
                Ok((listener, access)) => return Ok(Some((Self(path), listener, access))),
                Err(error) if error.kind() == ErrorKind::AddrInUse => {
                    return Err(socket_in_use_error(&path).await);
                }
                Err(error) => errors.push(format!("{}: {error}", directory.display())),
            }
        }
        stderr::print_message(&format!(
            "the control interface is disabled because no socket could be opened ({}); choose a \
             path with --control",
            errors.join(", ")
        ));
        Ok(None)
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        // If removal fails, the next agent replaces the stale file.
        let _ = fs::remove_file(&self.0);
    }
}

/// Opens a listener for `path`. Fails with `AddrInUse` if a running agent is using the path.
#[cfg_attr(not(unix), expect(unused_variables, reason = "always over loopback"))]
async fn bind(path: &Path, over_loopback: bool) -> io::Result<(Listener, AccessPolicy)> {
    #[cfg(unix)]
    if !over_loopback {
        return unix_listener::bind(path);
    }
    loopback_listener::bind(path).await
}

async fn socket_in_use_error(path: &Path) -> CliError {
    let process = match Endpoint::from_path(path) {
        Ok(endpoint) => Client::new(endpoint).fetch_process_info().await,
        Err(failure) => Err(failure),
    };
    let other = match process {
        Ok(AgentProcessInfo { name, pid }) => {
            format!("the agent {} (process {pid})", quote_if_needed(&name))
        }
        Err(_) => "another process".to_owned(),
    };
    CliError::Runtime(format!(
        "{other} uses {}: choose another --name or --control, or --no-control",
        path.display()
    ))
}
