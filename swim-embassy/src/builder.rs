//! Creates a node in statically allocated memory.
//!
//! A [`Builder`] derives the node's identity from its name and its transport's address. [`new`]
//! then builds the node inside [`Resources`], which the handle and the runner borrow from then on.

use core::cell::RefCell;
use core::fmt;
use core::mem::MaybeUninit;

use swim_protocol::driver::{AddressSource, Setup, ValidatedConfig};
use swim_protocol::{
    Address, Capabilities, Config, Identity, Ipv4Endpoint, Label, NodeId, TagsBuf,
};

use crate::clock;
use crate::error::InitError;
use crate::handle::Swim;
use crate::rejection_log::RejectionLog;
use crate::runner::{LINK_POLL_INTERVAL, Runner};
use crate::shared::{Node, SharedNodeState, SignalsAndCounters};
use crate::transport::{Transport, usable_address};

const DEFAULT_CONFIG: ValidatedConfig = match Config::lan().validate() {
    Ok(config) => config,
    Err(_) => panic!("the presets are valid"),
};

/// The memory for one node. It holds a table of `MEMBERS` members (including the local node) with
/// up to `METADATA` bytes of metadata each, and a buffer for a datagram of up to `DATAGRAM` bytes.
///
/// Store it in a static, for example with `StaticCell` or `ConstStaticCell` from the `static_cell`
/// crate.
///
/// `A` is the [address type](Transport::Address) of the transport.
///
/// # Saving RAM
///
/// Make the member table smaller than the cluster, or shrink the buffers: `Resources<16, 16, 127>`
/// and `demux::Buffers<32, 127>`, with `Config::with_max_datagram_len(127)`.
///
/// Servers can keep their default datagram size, but the device then misses their long gossip
/// packets. With buffers this small, it also cannot be their seed, and the guarantees do not cover
/// it. Each server's record must fit in a short datagram, or the device stops waiting for it and
/// reports `Warning::MembersMissing`. If no peer's record fits, the device stays alone and waits
/// for a seed.
///
/// The linker cannot detect a stack overflow, so measure the usage, as
/// `firmware/src/stack_usage.rs` in the repository does. Creating the node takes almost as much
/// stack as running it with encryption, so if space is tight, call `set_keys` from a different
/// task.
pub struct Resources<
    const MEMBERS: usize,
    const METADATA: usize,
    const DATAGRAM: usize = 1400,
    A: Address = Ipv4Endpoint,
> {
    node: MaybeUninit<RefCell<Node<MEMBERS, METADATA, A>>>,
    signals: MaybeUninit<SignalsAndCounters<MEMBERS, METADATA, A>>,
    buffer: [u8; DATAGRAM],
}

impl<const MEMBERS: usize, const METADATA: usize, const DATAGRAM: usize, A: Address>
    Resources<MEMBERS, METADATA, DATAGRAM, A>
{
    /// Creates unused resources. All bytes are zero or uninitialized, so a static of this type
    /// takes no flash.
    pub const fn new() -> Self {
        Self { node: MaybeUninit::uninit(), signals: MaybeUninit::uninit(), buffer: [0; DATAGRAM] }
    }
}

impl<const MEMBERS: usize, const METADATA: usize, const DATAGRAM: usize, A: Address> Default
    for Resources<MEMBERS, METADATA, DATAGRAM, A>
{
    fn default() -> Self {
        Self::new()
    }
}

type HandleAndRunner<'d, T, const MEMBERS: usize, const METADATA: usize> =
    (Swim<'d, MEMBERS, METADATA, <T as Transport>::Address>, Runner<'d, T, MEMBERS, METADATA>);

/// Configures and starts a node.
///
/// ```no_run
/// use swim_embassy::swim_protocol::Config;
/// use swim_embassy::{Builder, Resources, ValidatedConfig, demux::Socket};
///
/// // A constant is validated at compile time, which keeps that code out of the firmware.
/// const CONFIG: ValidatedConfig = match Config::lan().with_max_datagram_len(548).validate() {
///     Ok(config) => config,
///     Err(_) => panic!("invalid settings"),
/// };
///
/// async fn run(memory: &mut Resources<32, 16>, socket: Socket<'_>, epoch: u32, secret: u128) {
///     let builder = Builder::new("pump-1", epoch, secret).label("pumps").config(&CONFIG);
///     let (swim, runner) = builder.start(memory, socket).await.unwrap();
///     swim.start_discovery().unwrap();
///     runner.run().await
/// }
/// ```
#[must_use = "a builder does nothing until it is started"]
pub struct Builder<'a> {
    name: &'a str,
    epoch: u32,
    secret: u128,
    /// Borrowed, because a copy would occupy RAM in the task that awaits `start`.
    config: &'a ValidatedConfig,
    label: Option<Label>,
    also_accept_label: Option<Label>,
}

impl<'a> Builder<'a> {
    /// Creates a builder from the three values that have no safe default.
    ///
    /// `name` must be unique in the cluster. It determines the ID, and is stored in the metadata.
    ///
    /// `epoch` orders this run after earlier ones. Pass one more than the last [`Swim::epoch`] that
    /// the device has saved, or the Unix time in seconds. A device with neither can pass 0, but may
    /// then be suspected for a moment after a restart. See [`Identity::epoch`].
    ///
    /// `secret` seeds all of the node's random numbers. It must be 128 bits from a random number
    /// generator, drawn anew on every boot and kept confidential, because an attacker who knows it
    /// can forge acks from a dead member. On a device without a hardware generator, store a
    /// device-specific random number in flash and hash it with a boot counter.
    pub const fn new(name: &'a str, epoch: u32, secret: u128) -> Self {
        Self { name, epoch, secret, config: &DEFAULT_CONFIG, label: None, also_accept_label: None }
    }

    /// Sets the name of the cluster. Members reject packets with another label, so clusters that
    /// share a network or a key cannot merge by accident. Default: that of the
    /// [`config`](Self::config), which is empty in all presets.
    pub const fn label(mut self, name: &str) -> Self {
        self.label = Some(Label::new(name));
        self
    }

    /// Also accepts packets with a second label. To change the label of a running cluster, update
    /// all members three times: accept the new label too, swap the two, and drop the old one.
    pub const fn also_accept_label(mut self, name: &str) -> Self {
        self.also_accept_label = Some(Label::new(name));
        self
    }

    /// Sets the protocol configuration. The default is [`Config::lan`]. Its `max_datagram_len` must
    /// exceed neither the `DATAGRAM` of [`Resources`] nor what the transport can carry.
    pub const fn config(mut self, config: &'a ValidatedConfig) -> Self {
        self.config = config;
        self
    }

    /// Waits until `transport` has an address, and creates the node there. Returns its handle and
    /// its [`Runner`]. Run the runner, and call [`add_seed`](Swim::add_seed) to join a cluster.
    ///
    /// # Errors
    ///
    /// Returns an [`InitError`] if the name is invalid, if the name or the datagrams do not fit
    /// into `resources`, or if the transport [cannot serve](Transport::check_settings) the node. No
    /// node is created then.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future drops the transport, and no node is created.
    pub async fn start<
        'd,
        T: Transport,
        const MEMBERS: usize,
        const METADATA: usize,
        const DATAGRAM: usize,
    >(
        self,
        resources: &'d mut Resources<MEMBERS, METADATA, DATAGRAM, T::Address>,
        transport: T,
    ) -> Result<HandleAndRunner<'d, T, MEMBERS, METADATA>, InitError> {
        let tags = TagsBuf::<METADATA>::new(self.name).map_err(InitError::Name)?;
        let address = loop {
            if let Some(address) = usable_address(&transport) {
                break address;
            }
            clock::sleep_until(Some(clock::now().saturating_add(LINK_POLL_INTERVAL))).await;
        };
        let identity = Identity::new(NodeId::from_name(self.name), address)
            .with_epoch(self.epoch)
            .with_metadata(tags.as_bytes());
        let config = self.label.map_or(*self.config, |label| self.config.with_label(label));
        let config = self.also_accept_label.map_or(config, |it| config.with_also_accept_label(it));
        new(resources, transport, identity, config, self.secret)
    }
}

// A derived implementation would print the secret.
impl fmt::Debug for Builder<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder").field("name", &self.name).finish_non_exhaustive()
    }
}

/// Like [`Builder::start`], but creates the node at once, with any ID, metadata and address. See
/// [`Builder::new`] for the requirements on `secret` and on the epoch in `identity`.
///
/// If the address in `identity` is the transport's, or the transport has none yet, the node
/// advertises every later address of the transport, or the one that its peers observe if they
/// cannot reach that. Any other address is kept as it is. To set the external address of a NAT,
/// therefore wait until the link is up, or use a [`Builder`] and then [`Swim::set_address`].
///
/// # Errors
///
/// Returns an [`InitError`] if the identity is invalid, if the metadata or the datagrams do not fit
/// into `resources`, or if the transport [cannot serve](Transport::check_settings) the node. No
/// node is created then.
pub fn new<'d, T: Transport, const MEMBERS: usize, const METADATA: usize, const DATAGRAM: usize>(
    resources: &'d mut Resources<MEMBERS, METADATA, DATAGRAM, T::Address>,
    transport: T,
    mut identity: Identity<'_, T::Address>,
    config: ValidatedConfig,
    secret: u128,
) -> Result<HandleAndRunner<'d, T, MEMBERS, METADATA>, InitError> {
    let Resources { node, signals, buffer } = resources;
    // A transport does not report ICMP errors.
    identity.capabilities = identity.capabilities.without(Capabilities::ICMP);
    if !T::is_unicast(identity.address) {
        return Err(InitError::UnusableAddress);
    }
    let max_len = config.max_datagram_len();
    if usize::from(max_len) > DATAGRAM {
        return Err(InitError::BufferTooSmall { max_len, capacity: DATAGRAM });
    }
    transport.check_settings(MEMBERS, max_len)?;
    let link_address = usable_address(&transport).unwrap_or(identity.address);
    if identity.address == link_address {
        identity.address_source = AddressSource::Route;
    }
    let setup = Setup::new(identity, config, Default::default()).map_err(InitError::Node)?;
    // Construct the node in place, because every move would need stack space for the whole node.
    let node = &*node.write(RefCell::new(setup.start(secret, clock::now())));
    let shared =
        SharedNodeState { node, signals: signals.write(SignalsAndCounters::new(&transport)) };
    let rejections = RejectionLog::default();
    Ok((Swim { shared }, Runner { shared, transport, buffer, link_address, rejections }))
}
