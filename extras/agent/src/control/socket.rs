//! The socket of an agent, by which commands find it.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use super::access::Access;
use super::loopback;
use super::server::Listener;
#[cfg(unix)]
use super::unix;
use crate::client::directories::{directories, prepare};
use crate::client::place::Place;
use crate::client::sockets::file_name;
use crate::client::{Client, Process};
use crate::diagnostics;
use crate::failure::Failure;
use crate::print::quoted;

/// The socket file of an agent. It is removed when this is dropped.
pub struct Socket(PathBuf);

impl Socket {
    /// Opens the socket of the agent `name`, at `path` or else in the first usable directory.
    /// `None` if there is none, which is reported on standard error.
    ///
    /// # Errors
    ///
    /// A running agent has this socket, or `path` cannot be used.
    pub async fn open(
        path: Option<&Path>,
        name: &str,
        over_loopback: bool,
    ) -> Result<Option<(Self, Listener, Access)>, Failure> {
        if let Some(path) = path {
            return match claim(path, over_loopback).await {
                Ok((listener, access)) => Ok(Some((Self(path.to_owned()), listener, access))),
                Err(error) if error.kind() == ErrorKind::AddrInUse => Err(in_use(path).await),
                Err(error) => Err(Failure::Runtime(format!(
                    "cannot open {}: {error}; choose another --control, or --no-control",
                    path.display()
                ))),
            };
        }
        let mut errors = Vec::new();
        for directory in directories() {
            let path = directory.join(file_name(name));
            let claimed = match prepare(&directory) {
                Ok(_lock) => claim(&path, over_loopback).await,
                Err(error) => Err(error),
            };
            match claimed {
                Ok((listener, access)) => return Ok(Some((Self(path), listener, access))),
                Err(error) if error.kind() == ErrorKind::AddrInUse => {
                    return Err(in_use(&path).await);
                }
                Err(error) => errors.push(format!("{}: {error}", directory.display())),
            }
        }
        diagnostics::say(&format!(
            "this agent takes no commands, because it cannot open a socket ({}); choose a path \
             with --control",
            errors.join(", ")
        ));
        Ok(None)
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        // The next agent replaces a file that cannot be removed.
        let _ = fs::remove_file(&self.0);
    }
}

/// Opens a socket. The error is `AddrInUse` if a running agent has it.
#[cfg_attr(not(unix), expect(unused_variables, reason = "always over loopback"))]
async fn claim(path: &Path, over_loopback: bool) -> io::Result<(Listener, Access)> {
    #[cfg(unix)]
    if !over_loopback {
        return unix::claim(path);
    }
    loopback::claim(path).await
}

async fn in_use(path: &Path) -> Failure {
    let process = match Place::at(path) {
        Ok(place) => Client::new(place).process().await,
        Err(failure) => Err(failure),
    };
    let other = match process {
        Ok(Process { name, pid }) => format!("the agent {} (process {pid})", quoted(&name)),
        Err(_) => "another process".to_owned(),
    };
    Failure::Runtime(format!(
        "{other} uses {}: choose another --name or --control, or --no-control",
        path.display()
    ))
}
