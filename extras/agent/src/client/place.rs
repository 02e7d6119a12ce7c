//! Where an agent takes commands, as its clients see it.

use std::fmt;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::path::Path;
#[cfg(unix)]
use std::path::PathBuf;

use axum::http::uri::Authority;
#[cfg(unix)]
use nix::unistd::geteuid;
use swim_tokio::key_file;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
#[cfg(unix)]
use tokio::net::UnixStream;

use super::token::Token;
use crate::failure::Failure;

/// How the address of an agent on another machine begins.
const SCHEME: &str = "http://";

/// The address of a control interface.
#[derive(Clone)]
pub enum Place {
    #[cfg(unix)]
    Socket(PathBuf),
    Tcp {
        address: Authority,
        token: Option<Token>,
    },
}

/// A connection between a client and an agent.
pub type Connection = Box<dyn Stream>;

pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

impl Place {
    /// At a path, which can be a socket or a file with an address.
    ///
    /// # Errors
    ///
    /// The file cannot be read.
    pub fn at(path: &Path) -> Result<Self, Failure> {
        #[cfg(unix)]
        if !path.is_file() {
            return Ok(Self::Socket(path.to_owned()));
        }
        read(path).map_err(|error| {
            Failure::Runtime(format!("cannot ask the agent at {}: {error}", path.display()))
        })
    }

    /// Whether this is a URL or `HOST:PORT`, and not a path.
    pub fn is_address(text: &str) -> bool {
        let has_port = || text.parse().is_ok_and(|address: Authority| address.port().is_some());
        text.contains("://") || (has_port() && !Path::new(text).exists())
    }

    /// # Errors
    ///
    /// This is neither `http://HOST:PORT` nor `HOST:PORT`.
    pub fn parse(url: &str, token: Option<Token>) -> Result<Self, Failure> {
        let address = url.strip_prefix(SCHEME).unwrap_or(url).trim_end_matches('/');
        match address.parse().ok().filter(|address: &Authority| address.port().is_some()) {
            Some(address) => Ok(Self::Tcp { address, token }),
            None => Err(Failure::Usage(format!("--control {url}: expected http://HOST:PORT"))),
        }
    }

    pub async fn connect(&self) -> io::Result<Connection> {
        Ok(match self {
            #[cfg(unix)]
            Self::Socket(path) => {
                let stream = UnixStream::connect(path).await?;
                check_owner(geteuid().as_raw(), stream.peer_cred()?.uid())?;
                Box::new(stream)
            }
            Self::Tcp { address, .. } => Box::new(TcpStream::connect(address.as_str()).await?),
        })
    }

    /// The header `Host` of requests.
    pub fn host(&self) -> &str {
        match self {
            #[cfg(unix)]
            Self::Socket(_) => "swim",
            Self::Tcp { address, .. } => address.as_str(),
        }
    }

    pub fn token(&self) -> Option<&Token> {
        match self {
            #[cfg(unix)]
            Self::Socket(_) => None,
            Self::Tcp { token, .. } => token.as_ref(),
        }
    }
}

/// The address in the file of an agent that has no Unix socket.
pub fn read(path: &Path) -> io::Result<Place> {
    let text = key_file::text_of(path).map_err(io::Error::other)?;
    let place = text.trim().split_once(' ').and_then(|(address, token)| {
        let address: SocketAddr = address.parse().ok()?;
        let address = address.to_string().parse().ok()?;
        Some(Place::Tcp { address, token: Some(Token::new(token)?) })
    });
    place
        .ok_or_else(|| io::Error::new(ErrorKind::AlreadyExists, "a file that no agent has written"))
}

/// Refuses the process of another user, who may write the directory of the socket: commands can
/// contain keys. Root may ask the agents of all users.
#[cfg(unix)]
fn check_owner(own: u32, of_agent: u32) -> io::Result<()> {
    match own == 0 || [own, 0].contains(&of_agent) {
        true => Ok(()),
        false => Err(io::Error::new(
            ErrorKind::PermissionDenied,
            format!("the process there belongs to another user, whose id is {of_agent}"),
        )),
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            #[cfg(unix)]
            Self::Socket(path) => path.display().fmt(f),
            Self::Tcp { address, .. } => write!(f, "{SCHEME}{address}"),
        }
    }
}
