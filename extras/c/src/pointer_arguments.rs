//! Converts raw pointer arguments from C into Rust values. Any pointer may be NULL.

use core::ffi::{CStr, c_char, c_void};
use core::net::SocketAddr;
use core::slice;

use crate::error::Error;
use crate::ffi_types::{Address, PeerAddress};

/// Borrows a C string as `&str`. Fails if the pointer is NULL or the string is not UTF-8.
///
/// # Safety
///
/// `pointer` must be NULL or point to a NUL-terminated string that is not modified during `'a`.
pub unsafe fn borrow_str<'a>(pointer: *const c_char) -> Result<&'a str, Error> {
    if pointer.is_null() {
        return Err(Error::InvalidArgument);
    }
    // SAFETY: the pointer is not NULL, and the caller guarantees a NUL-terminated string.
    let text = unsafe { CStr::from_ptr(pointer) };
    text.to_str().map_err(|_| Error::InvalidArgument)
}

/// Borrows a C buffer as a byte slice. Returns an empty slice for NULL.
///
/// # Safety
///
/// `pointer` must be NULL or point to `size` bytes that are not modified during `'a`.
pub unsafe fn borrow_bytes<'a>(pointer: *const c_void, size: usize) -> &'a [u8] {
    if pointer.is_null() {
        return &[];
    }
    // SAFETY: the pointer is not NULL, and the caller guarantees `size` readable bytes.
    unsafe { slice::from_raw_parts(pointer.cast(), size) }
}

/// Borrows a C buffer as a mutable byte slice. Returns an empty slice for NULL.
///
/// # Safety
///
/// `pointer` must be NULL or point to `size` bytes that nothing else accesses during `'a`.
pub unsafe fn borrow_bytes_mut<'a>(pointer: *mut c_void, size: usize) -> &'a mut [u8] {
    if pointer.is_null() {
        return &mut [];
    }
    // SAFETY: the pointer is not NULL, and the caller guarantees exclusive access to `size` bytes.
    unsafe { slice::from_raw_parts_mut(pointer.cast(), size) }
}

/// Converts a C address to the core's address type. Fails unless it is a unicast address of a
/// supported family with a nonzero port.
#[allow(clippy::useless_conversion, reason = "the type differs on embedded targets")]
pub fn to_peer_address(address: Option<&Address>) -> Result<PeerAddress, Error> {
    let address = SocketAddr::from(*address.ok_or(Error::InvalidArgument)?);
    let is_supported = address.is_ipv4() || cfg!(not(target_os = "none"));
    let ip = address.ip();
    if !is_supported || address.port() == 0 || ip.is_unspecified() || ip.is_multicast() {
        return Err(Error::InvalidAddress);
    }
    Ok(address.into())
}
