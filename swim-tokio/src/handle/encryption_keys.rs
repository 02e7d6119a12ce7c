//! Changing the encryption keys of a running member.

use swim_protocol::encryption::{EncryptionMode, KeyRing};

use crate::random::new_nonce_params;
use crate::shared::{CallError, SetKeysError};

use CallError::Rejected;

use super::Swim;

/// # Encryption keys
impl Swim {
    /// Replaces this member's encryption keys and encryption mode. Use this method to enable
    /// encryption, to change the mode, or to apply an updated key file.
    ///
    /// # Errors
    ///
    /// Returns an error if the metadata does not fit in an encrypted datagram, the random number
    /// generator fails, or this member has stopped. On error, nothing is changed.
    pub async fn set_keys(
        &self,
        keys: KeyRing,
        encryption_mode: EncryptionMode,
    ) -> Result<(), CallError<SetKeysError>> {
        let nonces = new_nonce_params(self.shared.clock.unix_time())
            .map_err(|error| Rejected(SetKeysError::NoRandomness(error.kind())))?;
        self.call_node(move |node, now| node.set_keys(keys, encryption_mode, nonces, now))
            .await?
            .map_err(|error| Rejected(SetKeysError::MetadataTooLong(error)))
    }
}
