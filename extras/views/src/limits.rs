//! The limits that the layer enforces and its errors quote.

/// The maximum number of candidacies that one member can have at a time.
pub const MAX_CANDIDACIES: usize = 16;
/// The smallest `max_datagram_len` that fits every frame of this layer.
pub(crate) const MIN_DATAGRAM_LEN: u16 = 1_200;
