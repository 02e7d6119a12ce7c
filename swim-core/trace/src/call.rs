//! The calls that a trace has as they are: their arguments, their recording and their repetition.

use core::time::Duration;

use serde::{Deserialize, Serialize};

use swim_protocol::storage::Storage;
use swim_protocol::{
    AckId, Address, BadAddress, EncryptionMode, Instant, JoinError, MetadataTooLong, Node, NodeId,
    PingError, RemoveError, SleepError,
};

use super::record::{Input, bytes, place};
use super::traced::Traced;

/// For each method of [`Node`]: a variant of [`Call`], a method of [`Traced`] that records the call
/// and makes it, and its repetition. `as` names the module that encodes the argument, and `at now`
/// stands for the time, the last argument of most.
macro_rules! calls {
    ($(
        $call:ident = $method:ident $(<$lifetime:lifetime>)?
            ($( $argument:ident: $type:ty $(as $encoding:literal)? ),*)
            $(at $now:ident)? $(-> $result:ty)?;
    )*) => {
        /// A call that changes a node, with its arguments.
        #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
        #[serde(bound = "A: Address")]
        pub(super) enum Call<'a, A> {
            $( $call { $( $(#[serde(with = $encoding)])? $argument: $type ),* }, )*
        }

        impl<A: Address> Call<'_, A> {
            /// The name of the method.
            pub(super) const fn name(&self) -> &'static str {
                match self {
                    $( Self::$call { .. } => stringify!($method), )*
                }
            }

            /// Makes the call again. The result is ignored: it is that of the recorded call.
            pub(super) fn repeat<S: Storage>(&self, node: &mut Node<A, S>, time: Instant) {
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
                    self.record(time, || Input::Call(Call::$call { $($argument),* }));
                    self.node.$method($($argument,)* $($now)?)
                }
            )*
        }
    };
}

calls! {
    Timeout = handle_timeout() at now;
    PortUnreachable = handle_port_unreachable(address: A as "place") at now;
    QuotedPortUnreachable = handle_quoted_port_unreachable<'a>(
        address: A as "place", quoted: &'a [u8] as "bytes") at now -> bool;
    Join = join(seed: A as "place") at now -> Result<(), JoinError>;
    CancelJoin = cancel_join(seed: A as "place") -> bool;
    ExpectSeeds = expect_seeds(are_expected: bool);
    Leave = leave() at now;
    Rejoin = rejoin() at now;
    Remove = remove(id: NodeId) at now -> Result<(), RemoveError>;
    Check = check(id: NodeId) at now -> bool;
    Forget = forget(id: NodeId) -> bool;
    Fill = fill<'a>(packet: &'a [u8] as "bytes") at now;
    SetMetadata = set_metadata<'a>(metadata: &'a [u8] as "bytes") at now
        -> Result<(), MetadataTooLong>;
    SetAddress = set_address(address: A as "place") at now -> Result<(), BadAddress>;
    Sleep = sleep(duration: Duration) at now -> Result<(), SleepError>;
    Wake = wake() at now;
    AddLostPeer = add_lost_peer(id: NodeId, address: A as "place") at now -> bool;
    SetSalt = set_salt(salt: u64) -> bool;
    SetEncryptionMode = set_encryption_mode(mode: EncryptionMode) -> Result<bool, MetadataTooLong>;
    TrustHearsay = trust_hearsay(is_trusted: bool);
    Ping = ping(id: NodeId, round: Instant) at now -> Result<AckId, PingError>;
}
