//! Defenses against wrong addresses, forged packets and amplification.

pub(super) mod address_validation;
pub(super) mod decryption_failure;
#[cfg(feature = "crypto")]
pub(super) mod encryption_keys;
pub(super) mod plausibility;
pub(super) mod request_padding;
pub(super) mod unverified_addresses;
