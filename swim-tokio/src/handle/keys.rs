//! The keys of a running member.

use swim_protocol::{EncryptionMode, KeyRing};

use crate::random::nonces;
use crate::shared::{CallError, Command, KeyFailure};

use CallError::Rejected;

use super::Swim;

/// # Keys
impl Swim {
    /// Encrypts packets with `keys` from now on, in place of the former keys: to start with
    /// encryption, to change its mode, or to take over a changed key file.
    ///
    /// # Errors
    ///
    /// The metadata does not fit into an encrypted datagram, the random number generator failed, or
    /// the runner has ended. Nothing changed.
    pub async fn set_keys(
        &self,
        keys: KeyRing,
        encryption_mode: EncryptionMode,
    ) -> Result<(), CallError<KeyFailure>> {
        let nonces = nonces(self.shared.clock.unix_time())
            .map_err(|error| Rejected(KeyFailure::NoRandomness(error.kind())))?;
        let set_keys = |reply| Command::SetKeys(keys, encryption_mode, nonces, reply);
        self.call(set_keys).await?.map_err(|error| Rejected(KeyFailure::MetadataTooLong(error)))
    }
}
