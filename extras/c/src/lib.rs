//! The C bindings for `swim_protocol`. Most functions wrap the `Node` method of the same name.
//! Names begin with `swim_node`, because Tarantool and DAOS already use `swim_`.
//!
//! # Safety
//!
//! The functions are documented in `include/swim.h`. They all require the caller to uphold this
//! contract:
//!
//! - Every pointer is either NULL or valid for its type (for buffers, for the accompanying size).
//!   Arguments do not overlap.
//! - Strings are NUL-terminated.
//! - A node pointer is either NULL or points to at least 8 bytes. Only this library writes to a
//!   started node, and only from one thread at a time.
#![no_std]
#![allow(clippy::missing_safety_doc, reason = "one contract for all functions: see above")]

mod bump_storage;
mod error;
mod ffi_types;
mod node_handle;
mod pointer_arguments;
mod string_output;

use core::ffi::{c_char, c_int, c_void};
use core::mem::MaybeUninit;
use core::net::SocketAddr;

use swim_protocol::ownership::KeyHash;
use swim_protocol::unstable::NodeExt;
use swim_protocol::{Instant, NodeId};

use bump_storage::{BYTES_PER_GROUP, MEMBERS_PER_GROUP};
use error::{Error, run_with_return_code};
use ffi_types::{Address, Event, Member};
use node_handle::{NodeHandle, StartSettings};
use pointer_arguments::{borrow_bytes, borrow_bytes_mut, borrow_str, to_peer_address};

#[unsafe(no_mangle)]
pub extern "C" fn swim_node_size(members: usize) -> usize {
    let groups = members.div_ceil(MEMBERS_PER_GROUP).max(1);
    BYTES_PER_GROUP.saturating_mul(groups).saturating_add(size_of::<NodeHandle>())
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn swim_node_start_sized(
    handle: *mut NodeHandle,
    size: usize,
    settings: *const c_void,
    settings_size: usize,
    now: u64,
) -> c_int {
    run_with_return_code(|| {
        // SAFETY: the caller passes `settings_size` readable bytes.
        let settings = StartSettings::from_bytes(unsafe { borrow_bytes(settings, settings_size) })?;
        // SAFETY: the caller reserves `size` bytes for the node, and the strings in the settings
        // are NUL-terminated.
        unsafe { NodeHandle::start(handle, size, &settings, Instant::from_micros(now)) }
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn swim_node_join(
    handle: *mut NodeHandle,
    seed: Option<&Address>,
    now: u64,
) -> c_int {
    run_with_return_code(|| {
        // SAFETY: the caller passes a valid node pointer.
        let node = &mut unsafe { NodeHandle::get_mut(handle) }?.node;
        Ok(node.add_seed(to_peer_address(seed)?, Instant::from_micros(now))?)
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn swim_node_cancel_join(
    handle: *mut NodeHandle,
    seed: Option<&Address>,
) -> c_int {
    run_with_return_code(|| {
        // SAFETY: the caller passes a valid node pointer.
        let node = &mut unsafe { NodeHandle::get_mut(handle) }?.node;
        let _was_seed = node.remove_seed(to_peer_address(seed)?);
        Ok(())
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn swim_node_leave(handle: *mut NodeHandle, now: u64) -> c_int {
    run_with_return_code(|| {
        // SAFETY: the caller passes a valid node pointer.
        let node = &mut unsafe { NodeHandle::get_mut(handle) }?.node;
        node.leave(Instant::from_micros(now));
        Ok(())
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn swim_node_set_tag(
    handle: *mut NodeHandle,
    key: *const c_char,
    value: *const c_char,
    now: u64,
) -> c_int {
    run_with_return_code(|| {
        // SAFETY: the caller passes a valid node pointer and a NUL-terminated string.
        let (node, key) = unsafe { (&mut NodeHandle::get_mut(handle)?.node, borrow_str(key)?) };
        let now = Instant::from_micros(now);
        let result = if value.is_null() {
            node.remove_tag(key, now)
        } else {
            // SAFETY: the caller passes a NUL-terminated string.
            node.set_tag(key, unsafe { borrow_str(value) }?, now)
        };
        result.map_err(|_| Error::InvalidTag)
    })
}

#[cfg(feature = "crypto")]
#[unsafe(no_mangle)]
pub unsafe extern "C" fn swim_node_set_keys(
    handle: *mut NodeHandle,
    keys: *const c_char,
    salt: u64,
    seconds: u32,
    now: u64,
) -> c_int {
    use swim_protocol::encryption::{EncryptionMode, KeyRing, NonceParams};

    run_with_return_code(|| {
        // SAFETY: the caller passes a valid node pointer and a NUL-terminated string.
        let (node, keys) = unsafe { (&mut NodeHandle::get_mut(handle)?.node, borrow_str(keys)?) };
        let keys = KeyRing::from_text(keys).map_err(|_| Error::InvalidKeys)?;
        let nonces = NonceParams { salt, seconds };
        // `set_keys` fails if the encryption overhead leaves too little space for the tags.
        node.set_keys(keys, EncryptionMode::Require, nonces, Instant::from_micros(now))
            .map_err(|_| Error::InvalidTag)
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn swim_node_handle_datagram(
    handle: *mut NodeHandle,
    from: Option<&Address>,
    datagram: *mut c_void,
    size: usize,
    now: u64,
) -> c_int {
    run_with_return_code(|| {
        // SAFETY: the caller passes a valid node pointer.
        let node = &mut unsafe { NodeHandle::get_mut(handle) }?.node;
        // SAFETY: the caller passes `size` writable bytes.
        let datagram = unsafe { borrow_bytes_mut(datagram, size) };
        match node.handle_datagram(to_peer_address(from)?, datagram, Instant::from_micros(now)) {
            Ok(_) => Ok(()),
            Err(_) => Err(Error::Rejected),
        }
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn swim_node_handle_timeout(handle: *mut NodeHandle, now: u64) -> c_int {
    run_with_return_code(|| {
        // SAFETY: the caller passes a valid node pointer.
        let node = &mut unsafe { NodeHandle::get_mut(handle) }?.node;
        node.handle_timeout(Instant::from_micros(now));
        Ok(())
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn swim_node_handle_port_unreachable(
    handle: *mut NodeHandle,
    address: Option<&Address>,
    quoted: *const c_void,
    size: usize,
    now: u64,
) -> c_int {
    run_with_return_code(|| {
        // SAFETY: the caller passes a valid node pointer.
        let node = &mut unsafe { NodeHandle::get_mut(handle) }?.node;
        let address = to_peer_address(address)?;
        let now = Instant::from_micros(now);
        // Validate the datagram that the ICMP error quotes, unless the pointer is NULL. An empty
        // quote must not skip validation, because an attacker can forge an ICMP error that quotes
        // nothing.
        // SAFETY: the caller passes `size` readable bytes.
        let quoted = (!quoted.is_null()).then(|| unsafe { borrow_bytes(quoted, size) });
        // The node counts an unverified error, which is not a fault of the caller.
        let _ = node.handle_port_unreachable(address, quoted, now);
        Ok(())
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn swim_node_poll_transmit(
    handle: *mut NodeHandle,
    to: Option<&mut MaybeUninit<Address>>,
    buffer: *mut c_void,
    size: usize,
    now: u64,
) -> usize {
    // SAFETY: the caller passes a valid node pointer.
    let Ok(started) = (unsafe { NodeHandle::get_mut(handle) }) else { return 0 };
    let Some(to) = to else { return 0 };
    // SAFETY: the caller passes `size` writable bytes.
    let buffer = unsafe { borrow_bytes_mut(buffer, size) };
    // Send nothing if the buffer cannot hold the largest datagram, so that the caller notices the
    // mistake on the first run. Otherwise only large datagrams would be lost, and only after the
    // cluster has grown.
    if buffer.len() < started.max_datagram_len.into() {
        return 0;
    }
    let Some(transmit) = started.node.poll_transmit(Instant::from_micros(now), buffer) else {
        return 0;
    };
    to.write(Address::from_socket_addr(transmit.to));
    transmit.len
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn swim_node_poll_timeout(handle: *const NodeHandle) -> u64 {
    // SAFETY: the caller passes a valid node pointer.
    let Ok(started) = (unsafe { NodeHandle::get(handle) }) else { return u64::MAX };
    started.node.poll_timeout().map_or(u64::MAX, Instant::as_micros)
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn swim_node_is_isolated(handle: *const NodeHandle) -> bool {
    // SAFETY: the caller passes a valid node pointer.
    unsafe { NodeHandle::get(handle) }.is_ok_and(|started| started.node.is_isolated())
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn swim_node_is_synchronized(handle: *const NodeHandle) -> bool {
    // SAFETY: the caller passes a valid node pointer.
    unsafe { NodeHandle::get(handle) }
        .is_ok_and(|started| started.node.is_synchronized() && !started.node.is_syncing())
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn swim_node_has_lost_name(handle: *const NodeHandle) -> bool {
    // SAFETY: the caller passes a valid node pointer.
    unsafe { NodeHandle::get(handle) }.is_ok_and(|started| started.node.id_holder().is_some())
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn swim_node_epoch(handle: *const NodeHandle) -> u32 {
    // SAFETY: the caller passes a valid node pointer.
    unsafe { NodeHandle::get(handle) }.map_or(0, |started| started.node.local().incarnation.epoch())
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn swim_node_key_score(key: *const c_void, len: usize, id: u64) -> u64 {
    // SAFETY: the caller passes `len` readable bytes.
    KeyHash::new(unsafe { borrow_bytes(key, len) }).score(NodeId::new(id))
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn swim_node_poll_event(
    handle: *mut NodeHandle,
    event: Option<&mut MaybeUninit<Event>>,
) -> bool {
    // SAFETY: the caller passes a valid node pointer.
    let Ok(started) = (unsafe { NodeHandle::get_mut(handle) }) else { return false };
    let Some(event) = event else { return false };
    started.last_event = started.node.poll_event();
    let Some(polled) = &started.last_event else { return false };
    let member = polled.member().and_then(|id| started.node.member(id));
    event.write(Event::new(polled, member));
    true
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn swim_node_event_to_string(
    handle: *const NodeHandle,
    buffer: *mut c_char,
    size: usize,
) -> usize {
    // SAFETY: the caller passes a valid node pointer and `size` writable bytes.
    let (started, buffer) =
        unsafe { (NodeHandle::get(handle), borrow_bytes_mut(buffer.cast(), size)) };
    let Ok(started) = started else { return string_output::copy_to_buffer(buffer, "") };
    let Some(event) = &started.last_event else { return string_output::copy_to_buffer(buffer, "") };
    match event.member().and_then(|id| started.node.member(id)) {
        Some(member) => string_output::format_to_buffer(buffer, event.describe(member)),
        None => string_output::format_to_buffer(buffer, event),
    }
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn swim_node_next_member(
    handle: *const NodeHandle,
    member: Option<&mut Member>,
) -> bool {
    // SAFETY: the caller passes a valid node pointer.
    let Ok(started) = (unsafe { NodeHandle::get(handle) }) else { return false };
    let Some(member) = member else { return false };
    let Some(next) = started.node.members_after(member.resume_after_id()).next() else {
        return false;
    };
    *member = Member::new(next.id, Some(next));
    true
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn swim_node_get_tag(
    handle: *const NodeHandle,
    id: u64,
    key: *const c_char,
    buffer: *mut c_char,
    size: usize,
) -> usize {
    // SAFETY: the caller passes a valid node pointer and a NUL-terminated string.
    let (started, key) = unsafe { (NodeHandle::get(handle), borrow_str(key)) };
    // SAFETY: the caller passes `size` writable bytes.
    let buffer = unsafe { borrow_bytes_mut(buffer.cast(), size) };
    let (Ok(started), Ok(key)) = (started, key) else {
        return string_output::copy_to_buffer(buffer, "");
    };
    let value = started.node.member(NodeId::new(id)).and_then(|member| member.tag(key));
    string_output::copy_to_buffer(buffer, value.unwrap_or_default())
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn swim_node_parse_address(
    text: *const c_char,
    address: Option<&mut MaybeUninit<Address>>,
) -> c_int {
    run_with_return_code(|| {
        // SAFETY: the caller passes a NUL-terminated string.
        let text = unsafe { borrow_str(text) }?;
        let parsed: SocketAddr = text.parse().map_err(|_| Error::InvalidAddress)?;
        address.ok_or(Error::InvalidArgument)?.write(Address::from_socket_addr(parsed));
        Ok(())
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn swim_node_address_to_string(
    address: Option<&Address>,
    buffer: *mut c_char,
    size: usize,
) -> usize {
    // SAFETY: the caller passes `size` writable bytes.
    let buffer = unsafe { borrow_bytes_mut(buffer.cast(), size) };
    match address {
        Some(address) => string_output::format_to_buffer(buffer, SocketAddr::from(*address)),
        None => string_output::copy_to_buffer(buffer, ""),
    }
}

#[unsafe(no_mangle)]
pub extern "C" fn swim_node_strerror(error: c_int) -> *const c_char {
    error::error_message(error).as_ptr()
}

/// The core never panics, but a `no_std` static library must define a panic handler.
#[panic_handler]
fn panic(_: &core::panic::PanicInfo<'_>) -> ! {
    // A bare-metal target may not have a C library that provides `abort`.
    #[cfg(target_os = "none")]
    loop {}
    #[cfg(not(target_os = "none"))]
    {
        unsafe extern "C" {
            safe fn abort() -> !;
        }
        abort()
    }
}
