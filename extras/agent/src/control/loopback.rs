//! Loopback TCP in place of a Unix socket, for Windows. A private file has the address and a random
//! token, so only users that can read the file have access.

use std::fs;
use std::io::{self, ErrorKind, Write};
use std::net::Ipv4Addr;
use std::path::Path;

use swim_tokio::private_file;
use tokio::net::TcpListener;

use super::access::Access;
use super::server::Listener;
use crate::client::Client;
use crate::client::place;
use crate::client::token::{SharedToken, Token};

/// Replaces the file of an agent that has ended. Of two agents that do so at the same moment on
/// Windows, only one may be found by commands.
pub async fn claim(path: &Path) -> io::Result<(Listener, Access)> {
    if path.exists() {
        // Also prevents the removal of a file that no agent has written.
        let place = place::read(path)?;
        if Client::new(place).process().await.is_ok() {
            return Err(ErrorKind::AddrInUse.into());
        }
        fs::remove_file(path)?;
    }
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let token = Token::random()?;
    let mut file = private_file::create(path)?;
    writeln!(file, "{} {}", listener.local_addr()?, token.as_str())?;
    Ok((Listener::Tcp(listener), Access::Bearer(SharedToken::new(path, token))))
}
