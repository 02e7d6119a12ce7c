//! Makes a node in the memory of the caller, and recognises it in later calls.

use core::ffi::c_char;
use core::mem::MaybeUninit;
use core::{ptr, slice};

use swim_protocol::{
    Config, Event, ICMP_CAPABILITY, Identity, Instant, Label, Node, NodeId, Settings, Setup,
    TagsBuf,
};

use crate::arguments::{peer, utf8};
use crate::error::Error;
use crate::memory::{GROUP_SIZE, METADATA_LEN_MAX, Memory};
use crate::types::{Address, Peer};

/// `enum swim_node_flag`.
const READS_ICMP: u32 = 1;
const DISTRUST_ICMP: u32 = 2;
const NO_WITHHOLD_DEATHS: u32 = 4;

/// In the order of `enum swim_node_preset`. The compiler checks them, which saves flash.
static PRESETS: [Settings; 5] = [
    checked(Config::lan()),
    checked(Config::lan_fast()),
    checked(Config::wan()),
    checked(Config::local()),
    checked(Config::radio()),
];

/// `swim_node`. The tables follow it, at a multiple of 8.
#[repr(C, align(8))]
pub struct Handle {
    /// [`mark_of`] its own address, if `started` is initialised.
    mark: u64,
    started: MaybeUninit<Started>,
}

pub struct Started {
    pub node: Node<Peer, Memory>,
    /// For `swim_node_event_text`.
    pub last_event: Option<Event<Peer>>,
    pub datagram_len_max: u16,
}

impl Handle {
    /// Makes a node in the `size` bytes at `handle`. After an error, they are unchanged.
    ///
    /// # Safety
    ///
    /// `handle` is NULL, or has `size` bytes that nothing else uses as long as they are a node. The
    /// texts of `settings` are NULL or end with 0.
    pub unsafe fn start(
        handle: *mut Self,
        size: usize,
        settings: &StartSettings,
        now: Instant,
    ) -> Result<(), Error> {
        // A secret of zeros was forgotten, and would let attackers guess the numbers of pings.
        if handle.is_null() || !handle.is_aligned() || settings.secret == [0; 16] {
            return Err(Error::Invalid);
        }
        let tables_size = size.saturating_sub(size_of::<Self>());
        if tables_size < GROUP_SIZE {
            return Err(Error::TooSmall);
        }
        // SAFETY: the tables are the rest of the `size` bytes.
        let tables = unsafe { slice::from_raw_parts_mut(handle.add(1).cast(), tables_size) };
        // SAFETY: the caller passes a text.
        let name = unsafe { utf8(settings.name) }?;
        // SAFETY: likewise.
        let protocol = unsafe { settings.protocol() }?;
        let tags = TagsBuf::<METADATA_LEN_MAX>::new(name).map_err(|_| Error::BadTag)?;
        let identity = Identity {
            metadata: tags.as_bytes(),
            capabilities: if settings.has(READS_ICMP) { ICMP_CAPABILITY } else { 0 },
            ..Identity::new(NodeId::from_name(name), peer(Some(&settings.address))?)
        };
        let datagram_len_max = protocol.datagram_len_max();
        let setup = Setup::new(identity, protocol, Memory::new(tables))?;
        // SAFETY: the handle is aligned and within the `size` bytes. Each field is written before
        // the mark says so, and none is read.
        unsafe {
            let started = (&raw mut (*handle).started).cast::<Started>();
            let node = (&raw mut (*started).node).cast();
            place(&mut *node, setup, u128::from_le_bytes(settings.secret), now);
            (&raw mut (*started).last_event).write(None);
            (&raw mut (*started).datagram_len_max).write(datagram_len_max);
            (&raw mut (*handle).mark).write(mark_of(handle));
        }
        Ok(())
    }

    /// The node, if it was started at this address.
    ///
    /// # Safety
    ///
    /// `handle` is NULL or has at least 8 bytes. A node there does not change during `'a`.
    pub unsafe fn get<'a>(handle: *const Self) -> Result<&'a Started, Error> {
        if handle.is_null() || !handle.is_aligned() {
            return Err(Error::Invalid);
        }
        // SAFETY: the mark is the first 8 bytes.
        if unsafe { handle.cast::<u64>().read() } != mark_of(handle) {
            return Err(Error::Invalid);
        }
        // SAFETY: only `start` writes the mark.
        Ok(unsafe { (*handle).started.assume_init_ref() })
    }

    /// Like [`get`](Self::get), to change the node.
    ///
    /// # Safety
    ///
    /// `handle` is NULL or has at least 8 bytes. Nothing else uses a node there during `'a`.
    pub unsafe fn get_mut<'a>(handle: *mut Self) -> Result<&'a mut Started, Error> {
        // SAFETY: the caller promises what `get` needs, and `get` finds that the node was started.
        unsafe {
            Self::get(handle)?;
            Ok((*handle).started.assume_init_mut())
        }
    }
}

/// `struct swim_node_settings`. It must have no padding: a later field there would not be zero in
/// the settings of older programs.
#[repr(C)]
pub struct StartSettings {
    name: *const c_char,
    address: Address,
    secret: [u8; 16],
    cluster: *const c_char,
    preset: u32,
    flags: u32,
}

impl StartSettings {
    /// The settings in `bytes`, which are longer if the program has a later `swim.h`.
    pub fn read(bytes: &[u8]) -> Result<Self, Error> {
        let (known, unknown) = bytes.split_at_checked(size_of::<Self>()).ok_or(Error::Invalid)?;
        // A setting that this library would ignore may be one for security.
        if unknown.iter().any(|&byte| byte != 0) {
            return Err(Error::Invalid);
        }
        // SAFETY: `known` has the size of the struct, and any bytes are valid for its fields.
        let settings: Self = unsafe { ptr::read_unaligned(known.as_ptr().cast()) };
        if settings.flags & !(READS_ICMP | DISTRUST_ICMP | NO_WITHHOLD_DEATHS) != 0 {
            return Err(Error::Invalid);
        }
        Ok(settings)
    }

    /// The settings of the core.
    ///
    /// # Safety
    ///
    /// `cluster` is NULL or ends with 0.
    unsafe fn protocol(&self) -> Result<Settings, Error> {
        let mut settings = *PRESETS.get(self.preset as usize).ok_or(Error::Invalid)?;
        if !self.cluster.is_null() {
            // SAFETY: the caller passes a text.
            settings = settings.with_label(Label::new(unsafe { utf8(self.cluster) }?));
        }
        // The answers to these pings are ICMP errors.
        if !self.has(READS_ICMP) {
            settings = settings.without_host_pings();
        }
        if self.has(DISTRUST_ICMP) {
            settings = settings.distrusting_icmp();
        }
        if self.has(NO_WITHHOLD_DEATHS) {
            settings = settings.without_withholding();
        }
        Ok(settings)
    }

    fn has(&self, flag: u32) -> bool {
        self.flags & flag != 0
    }
}

/// Not inlined, so that the compiler makes the node in its place, and not on the stack.
#[inline(never)]
fn place(
    node: &mut MaybeUninit<Node<Peer, Memory>>,
    setup: Setup<'_, Peer, Memory>,
    secret: u128,
    now: Instant,
) {
    node.write(setup.start(secret, now));
}

/// Depends on the address, because a copy of a node still points to the tables of the original.
fn mark_of(handle: *const Handle) -> u64 {
    u64::from_be_bytes(*b"SWIMNODE") ^ handle.addr() as u64
}

const fn checked(config: Config) -> Settings {
    match config.check() {
        Ok(settings) => settings,
        Err(_) => panic!("the presets are valid"),
    }
}
