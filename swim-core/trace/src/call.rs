//! Node calls that are recorded verbatim, and the macro that generates the code to record and
//! replay them.

use core::time::Duration;

use serde::{Deserialize, Serialize};

use swim_protocol::__private::{AckId, PingError};
use swim_protocol::encryption::EncryptionMode;
use swim_protocol::error::{InvalidAddress, JoinError, MetadataTooLong, RemoveError, SleepError};
use swim_protocol::storage::Storage;
use swim_protocol::{Address, Instant, Node, NodeId};

use super::entry::{Input, bytes, scoped_address};
use super::traced::Traced;

/// Generates three items for each listed method of [`Node`]: a [`Call`] variant, a [`Traced`]
/// method that records and forwards the call, and the code that replays it. `as` names the serde
/// module that encodes an argument, and `at now` stands for the current time, which most methods
/// take as their last argument.
macro_rules! calls {
    ($(
        $call:ident = $method:ident $(<$lifetime:lifetime>)?
            ($( $argument:ident: $type:ty $(as $encoding:literal)? ),*)
            $(at $now:ident)? $(-> $result:ty)?;
    )*) => {
        /// A recorded call that changes a node, with its arguments.
        #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
        #[serde(bound = "A: Address")]
        pub(super) enum Call<'a, A> {
            $( $call { $( $(#[serde(with = $encoding)])? $argument: $type ),* }, )*
        }

        impl<A: Address> Call<'_, A> {
            /// Returns the name of the called method.
            pub(super) const fn name(&self) -> &'static str {
                match self {
                    $( Self::$call { .. } => stringify!($method), )*
                }
            }

            /// Replays the call on `node`. The result is ignored, because it equals the result of
            /// the recorded call.
            pub(super) fn replay<S: Storage>(&self, node: &mut Node<A, S>, time: Instant) {
                match *self {
                    $( Self::$call { $($argument),* } => {
                        $( let $now = time; )?
                        let _ = node.$method($($argument,)* $($now)?);
                    } )*
                }
            }
        }

        impl<A: Address, S: Storage> Traced<A, S> {
            $(
                #[doc = concat!("Records and calls [`Node::", stringify!($method), "`].")]
                pub fn $method $(<$lifetime>)? (
                    &mut self,
                    $($argument: $type,)*
                    $($now: Instant)?
                ) $(-> $result)? {
                    let time = None::<Instant>$(.or(Some($now)))?;
                    self.record_input(time, || Input::Call(Call::$call { $($argument),* }));
                    self.node.$method($($argument,)* $($now)?)
                }
            )*
        }
    };
}

calls! {
    Timeout = handle_timeout() at now;
    PortUnreachable = handle_port_unreachable(address: A as "scoped_address") at now;
    QuotedPortUnreachable = handle_quoted_port_unreachable<'a>(
        address: A as "scoped_address", quoted: &'a [u8] as "bytes") at now -> bool;
    Join = join(seed: A as "scoped_address") at now -> Result<(), JoinError>;
    CancelJoin = cancel_join(seed: A as "scoped_address") -> bool;
    ExpectSeeds = expect_seeds(are_expected: bool);
    Leave = leave() at now;
    Rejoin = rejoin() at now;
    Remove = remove(id: NodeId) at now -> Result<(), RemoveError>;
    ProbeNow = probe_now(id: NodeId) at now -> bool;
    Forget = forget(id: NodeId) -> bool;
    Fill = preload_members<'a>(packet: &'a [u8] as "bytes") at now;
    SetMetadata = set_metadata<'a>(metadata: &'a [u8] as "bytes") at now
        -> Result<(), MetadataTooLong>;
    SetAddress = set_address(address: A as "scoped_address") at now -> Result<(), InvalidAddress>;
    Sleep = sleep(duration: Duration) at now -> Result<(), SleepError>;
    Wake = wake() at now;
    AddLostPeer = add_lost_peer(id: NodeId, address: A as "scoped_address") at now -> bool;
    SetSalt = set_salt(salt: u64) -> bool;
    SetEncryptionMode = set_encryption_mode(mode: EncryptionMode) -> Result<bool, MetadataTooLong>;
    TrustUnverifiedAddresses = trust_unverified_addresses(is_trusted: bool);
    Ping = ping(id: NodeId, round: Instant) at now -> Result<AckId, PingError>;
    JoinName = join_name<'a>(name: &'a str) at now -> Result<(), JoinError>;
    CancelJoinName = cancel_join_name<'a>(name: &'a str) -> bool;
    MarkVerified = mark_verified(id: NodeId);
    AddCapabilities = add_capabilities(capabilities: u8);
    PostponeLeave = postpone_leave(requested_at: Instant, check_at: Instant);
}
