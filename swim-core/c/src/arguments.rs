//! Pointers of the caller as Rust values. Each may be NULL.

use core::ffi::{CStr, c_char, c_void};
use core::net::SocketAddr;
use core::slice;

use crate::error::Error;
use crate::types::{Address, Peer};

/// A text.
///
/// # Safety
///
/// `pointer` is NULL, or the text ends with 0 and does not change during `'a`.
pub unsafe fn utf8<'a>(pointer: *const c_char) -> Result<&'a str, Error> {
    if pointer.is_null() {
        return Err(Error::Invalid);
    }
    // SAFETY: the pointer is not NULL, and the caller promises the rest.
    let text = unsafe { CStr::from_ptr(pointer) };
    text.to_str().map_err(|_| Error::Invalid)
}

/// Bytes to read; none for NULL.
///
/// # Safety
///
/// `pointer` is NULL, or has `size` bytes that do not change during `'a`.
pub unsafe fn bytes<'a>(pointer: *const c_void, size: usize) -> &'a [u8] {
    if pointer.is_null() {
        return &[];
    }
    // SAFETY: the pointer is not NULL, and the caller promises the rest.
    unsafe { slice::from_raw_parts(pointer.cast(), size) }
}

/// Bytes to change; none for NULL.
///
/// # Safety
///
/// `pointer` is NULL, or has `size` bytes that nothing else uses during `'a`.
pub unsafe fn bytes_mut<'a>(pointer: *mut c_void, size: usize) -> &'a mut [u8] {
    if pointer.is_null() {
        return &mut [];
    }
    // SAFETY: the pointer is not NULL, and the caller promises the rest.
    unsafe { slice::from_raw_parts_mut(pointer.cast(), size) }
}

/// An address, if a member can have it.
#[allow(clippy::useless_conversion, reason = "boards have another type")]
pub fn peer(address: Option<&Address>) -> Result<Peer, Error> {
    let address = SocketAddr::from(*address.ok_or(Error::Invalid)?);
    let is_supported = address.is_ipv4() || cfg!(not(target_os = "none"));
    let ip = address.ip();
    if !is_supported || address.port() == 0 || ip.is_unspecified() || ip.is_multicast() {
        return Err(Error::BadAddress);
    }
    Ok(address.into())
}
