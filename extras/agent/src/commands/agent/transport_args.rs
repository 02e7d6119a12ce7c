//! The `--transport` option, and the TCP port that it opens.

use std::net::{IpAddr, SocketAddr};

use clap::ValueEnum;
use swim_tokio::Builder;
use swim_tokio::net::Seed;
use swim_transports::{Tcp, TcpDiagnostics};

use super::Args;
use super::tcp_address::choose_ip;
#[cfg(feature = "tls")]
use super::tls_args::TlsArgs;
use crate::cli_error::{CliError, format_error_chain};

/// Options for how packets travel between members.
#[derive(clap::Args)]
pub struct TransportArgs {
    /// How packets travel between members. TCP uses the same port number as UDP. To change a
    /// running cluster between `udp` and `tcp`, first restart all agents with `fallback`.
    #[arg(long, value_enum, default_value_t = Transport::Udp)]
    transport: Transport,

    #[cfg(feature = "tls")]
    #[command(flatten)]
    tls: TlsArgs,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Transport {
    /// Only UDP.
    Udp,
    /// UDP, and TCP for the members that UDP does not reach.
    Fallback,
    /// Only TCP, also through the sidecar of a service mesh.
    Tcp,
}

/// The settings of a TCP port that has not been opened yet.
pub struct TcpPlan {
    tcp: Tcp,
    #[cfg(feature = "tls")]
    tls: Option<swim_transports::Tls>,
    role: Role,
}

#[derive(Clone, Copy)]
enum Role {
    Fallback,
    /// A member without a UDP socket needs a specific address, even if it listens on all.
    Only {
        ip: IpAddr,
    },
}

impl TransportArgs {
    /// Rejects TLS without TCP, which would silently protect nothing.
    pub fn validate(&self) -> Result<(), CliError> {
        if self.has_tls() && self.transport == Transport::Udp {
            let reason = "--tls-cert needs --transport tcp or --transport fallback";
            return Err(CliError::Usage(reason.to_owned()));
        }
        Ok(())
    }

    /// Returns `true` if every packet travels over mutual TLS, so that no UDP port is open.
    pub fn is_only_tls(&self) -> bool {
        self.has_tls() && self.transport == Transport::Tcp
    }

    #[cfg(feature = "tls")]
    pub fn has_tls(&self) -> bool {
        self.tls.is_set()
    }

    #[cfg(not(feature = "tls"))]
    pub fn has_tls(&self) -> bool {
        false
    }
}

impl TcpPlan {
    /// Returns `None` if the agent uses only UDP. `advertise` is the resolved `--advertise`.
    ///
    /// # Errors
    ///
    /// Returns an error if the TLS files are unusable, or if the agent has no usable address.
    pub async fn new(
        args: &Args,
        seeds: &[Seed],
        advertise: Option<SocketAddr>,
        max_connections: usize,
    ) -> Result<Option<Self>, CliError> {
        let role = match args.transport.transport {
            Transport::Udp => return Ok(None),
            Transport::Fallback => Role::Fallback,
            Transport::Tcp => {
                Role::Only { ip: choose_ip(args.bind, advertise, seeds, &args.allow).await? }
            }
        };
        #[cfg(feature = "tls")]
        let tls = args.transport.tls.load()?;
        #[cfg(feature = "tls")]
        if tls.is_some() && matches!(role, Role::Fallback) && args.keys.accepts_cleartext() {
            tracing::warn!(
                "TLS protects only the fallback, and UDP accepts cleartext; set --key-file, or \
                 use --transport tcp"
            );
        }
        let tcp = Tcp::new(args.bind)
            .advertised_port(advertise.map_or(0, |address| address.port()))
            .max_connections(max_connections);
        Ok(Some(Self {
            tcp,
            #[cfg(feature = "tls")]
            tls,
            role,
        }))
    }

    /// Opens the port on the current runtime, and gives it to `member`.
    ///
    /// # Errors
    ///
    /// Returns an error if the port cannot be opened.
    pub fn listen(self, member: Builder) -> Result<(Builder, TcpDiagnostics), CliError> {
        let role = self.role;
        let opened = match self {
            #[cfg(feature = "tls")]
            Self { tcp, tls: Some(tls), role: Role::Fallback } => {
                // The agent has its own check, in `exposure.rs`.
                tcp.tls(tls).allow_cleartext_udp().listen_as_fallback(member)
            }
            #[cfg(feature = "tls")]
            Self { tcp, tls: Some(tls), .. } => tcp.tls(tls).listen(member),
            Self { tcp, role: Role::Fallback, .. } => tcp.listen_as_fallback(member),
            Self { tcp, .. } => tcp.listen(member),
        };
        let (member, tcp) = opened.map_err(|error| {
            CliError::Runtime(format!("cannot open the TCP port: {}", format_error_chain(&error)))
        })?;
        let Role::Only { ip } = role else { return Ok((member, tcp)) };
        // This keeps the scope of a link-local address.
        let mut address = tcp.local_addr();
        address.set_ip(ip);
        Ok((member.bind(address), tcp))
    }
}
