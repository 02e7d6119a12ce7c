//! Changing the encryption keys of a running member.

use swim_protocol::encryption::{EncryptionMode, KeyRing};

use crate::random::new_nonce_params;
use crate::runner::Runner;
use crate::shared::{CallError, SetKeysError};

use CallError::Rejected;

use super::Swim;

/// # Encryption keys
impl Swim {
    /// Replaces this member's encryption keys and encryption mode. Use this method to enable
    /// encryption, to change the mode, or to apply an updated key file.
    ///
    /// Without an [allow list](crate::Builder::allow), members at public addresses are reachable
    /// only while the mode is [`EncryptionMode::Require`].
    ///
    /// # Errors
    ///
    /// Returns an error if the metadata does not fit in an encrypted datagram, the random number
    /// generator fails, the mode would exclude this member's own address, or this member has
    /// stopped. On error, nothing is changed.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped before it completes, the call takes effect either in full or not at
    /// all.
    pub async fn set_keys(
        &self,
        keys: KeyRing,
        encryption_mode: EncryptionMode,
    ) -> Result<(), CallError<SetKeysError>> {
        let nonces = new_nonce_params(self.shared.clock.unix_time())
            .map_err(|error| Rejected(SetKeysError::NoRandomness(error.kind())))?;
        let accepts_cleartext = encryption_mode != EncryptionMode::Require;
        let set_keys = move |runner: &mut Runner| {
            let (allow, advertised) = (&runner.shared.local.allow, runner.node.address());
            if accepts_cleartext && allow.needs_encryption(advertised) {
                return Err(SetKeysError::PublicAddress { advertised });
            }
            let result = runner.node.set_keys(keys, encryption_mode, nonces, runner.clock.now());
            result.map_err(SetKeysError::DatagramTooShort)?;
            allow.set_accepts_cleartext(accepts_cleartext);
            Ok(())
        };
        self.call_runner(set_keys).await?.map_err(Rejected)
    }
}
