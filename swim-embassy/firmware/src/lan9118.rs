//! Driver for the SMSC LAN9118, an Ethernet controller with 32-bit FIFOs and a built-in PHY.

use core::future::Future;
use core::pin::pin;
use core::task::Context;

use embassy_net_driver::{
    Capabilities, Driver, HardwareAddress, LinkState, RxToken as ReceiveToken,
    TxToken as TransmitToken,
};
use embassy_sync::waitqueue::AtomicWaker;
use embassy_time::{Duration, Timer};

use crate::board::ethernet_register;

/// Maximum length of an Ethernet frame in bytes, excluding the checksum.
pub const MAX_FRAME_LEN: usize = 1_514;
/// Maximum length of a frame in the FIFO, including the checksum and rounded up to whole words.
const FIFO_FRAME_LEN: usize = 1_520;
const SEND_BUFFER_LEN: usize = MAX_FRAME_LEN.next_multiple_of(WORD_LEN);
const CHECKSUM_LEN: usize = 4;
const WORD_LEN: usize = 4;
/// Length in bytes of the two command words that precede each transmitted frame.
const TX_COMMANDS_LEN: u32 = 8;

const RX_DATA: usize = 0x00;
const TX_DATA: usize = 0x20;
const RX_STATUS: usize = 0x40;
const TX_STATUS: usize = 0x48;
const IRQ_CONFIG: usize = 0x54;
const INTERRUPT_STATUS: usize = 0x58;
const INTERRUPT_ENABLE: usize = 0x5c;
const BYTE_TEST: usize = 0x64;
const FIFO_INTERRUPT: usize = 0x68;
const RX_CONFIG: usize = 0x6c;
const TX_CONFIG: usize = 0x70;
const HARDWARE_CONFIG: usize = 0x74;
const RX_DATAPATH: usize = 0x78;
const RX_FIFO: usize = 0x7c;
const TX_FIFO: usize = 0x80;
const MAC_COMMAND: usize = 0xa4;
const MAC_DATA: usize = 0xa8;

const BYTE_TEST_VALUE: u32 = 0x8765_4321;
const SOFT_RESET: u32 = 1;
/// Configures the IRQ line as enabled, active high and push-pull. With any other setting, QEMU
/// inverts the line and the interrupt never clears.
const IRQ_ENABLED: u32 = 0x111;
/// The interrupt bit that signals a non-empty receive status FIFO.
const RX_INTERRUPT: u32 = 1 << 3;
const TRANSMIT_ON: u32 = 1 << 1;
const RX_SKIP_FRAME: u32 = 1 << 31;
const RX_ERROR: u32 = 1 << 15;
const TX_FIRST_AND_LAST_SEGMENT: u32 = 1 << 13 | 1 << 12;

const MAC_BUSY: u32 = 1 << 31;
const MAC_READ: u32 = 1 << 30;
const MAC_CONTROL: u32 = 1;
const MAC_ADDRESS_HIGH: u32 = 2;
const MAC_ADDRESS_LOW: u32 = 3;
const MAC_PHY_COMMAND: u32 = 6;
const MAC_PHY_DATA: u32 = 7;
/// Enables full duplex, the transmitter and the receiver.
const MAC_ENABLED: u32 = 1 << 20 | 1 << 3 | 1 << 2;
const PHY_ADDRESS: u32 = 1 << 11;
const PHY_BUSY: u32 = 1;
const PHY_STATUS: u32 = 1;
const PHY_LINK_IS_UP: u32 = 1 << 2;

/// Maximum number of reads when busy-waiting on a register. The driver then gives up waiting, so
/// that a faulty chip cannot hang the firmware.
const MAX_SPINS: u32 = 100_000;
/// Maximum number of transmit status words drained in one call. This is more than the FIFO holds.
const MAX_TX_STATUSES: u32 = 256;
/// Maximum number of corrupt or oversized frames dropped in one call.
const MAX_DISCARDED_FRAMES: u32 = 16;

/// The polling interval while the link is down.
const LINK_POLL_INTERVAL: Duration = Duration::from_millis(100);

static WAKER: AtomicWaker = AtomicWaker::new();

/// Wakes the network stack when a frame arrives, and disables the interrupt until `receive`
/// re-enables it.
pub fn on_interrupt() {
    ethernet_register(INTERRUPT_ENABLE).write(0);
    WAKER.wake();
}

/// The LAN9118 driver, with one frame buffer for each direction.
pub struct Lan9118 {
    rx_buffer: [u8; FIFO_FRAME_LEN],
    tx_buffer: [u8; SEND_BUFFER_LEN],
}

impl Lan9118 {
    /// Creates the driver. Create only one instance, because there is only one chip.
    #[expect(clippy::new_without_default, reason = "the driver belongs in a static")]
    pub const fn new() -> Self {
        Self { rx_buffer: [0; FIFO_FRAME_LEN], tx_buffer: [0; SEND_BUFFER_LEN] }
    }

    /// Resets and enables the chip, which loads its MAC address from EEPROM. Returns `false` if the
    /// chip does not respond.
    pub fn start(&mut self) -> bool {
        ethernet_register(HARDWARE_CONFIG).write(SOFT_RESET);
        let reset = spin_until(|| ethernet_register(HARDWARE_CONFIG).read() & SOFT_RESET == 0);
        let is_present = spin_until(|| ethernet_register(BYTE_TEST).read() == BYTE_TEST_VALUE);
        ethernet_register(IRQ_CONFIG).write(IRQ_ENABLED);
        ethernet_register(FIFO_INTERRUPT).write(0);
        ethernet_register(RX_CONFIG).write(0);
        ethernet_register(TX_CONFIG).write(TRANSMIT_ON);
        write_mac_register(MAC_CONTROL, MAC_ENABLED);
        reset && is_present
    }

    /// Reads the next valid frame from the FIFO into the receive buffer and returns its length.
    fn read_frame(&mut self) -> Option<usize> {
        for _ in 0..MAX_DISCARDED_FRAMES {
            if !has_pending_frame() {
                return None;
            }
            let status = ethernet_register(RX_STATUS).read();
            let len = (status >> 16 & 0x3fff) as usize;
            let frame_len = len.saturating_sub(CHECKSUM_LEN);
            if status & RX_ERROR == 0 && frame_len <= MAX_FRAME_LEN {
                read_rx_fifo(&mut self.rx_buffer, len);
                return Some(frame_len);
            }
            discard_frame(len);
        }
        // Yield to other tasks before processing the remaining frames.
        WAKER.wake();
        None
    }

    fn can_transmit(&self) -> bool {
        drain_tx_statuses();
        ethernet_register(TX_FIFO).read() & 0xffff >= FIFO_FRAME_LEN as u32 + TX_COMMANDS_LEN
    }
}

impl Driver for Lan9118 {
    type RxToken<'a> = RxFrame<'a>;
    type TxToken<'a> = TxBuffer<'a>;

    fn receive(&mut self, cx: &mut Context<'_>) -> Option<(RxFrame<'_>, TxBuffer<'_>)> {
        if !self.can_transmit() {
            cx.waker().wake_by_ref();
            return None;
        }
        let mut frame_len = self.read_frame();
        if frame_len.is_none() {
            WAKER.register(cx.waker());
            ethernet_register(INTERRUPT_STATUS).write(RX_INTERRUPT);
            ethernet_register(INTERRUPT_ENABLE).write(RX_INTERRUPT);
            // A frame may have arrived before the interrupt was enabled.
            frame_len = self.read_frame();
        }
        let frame = self.rx_buffer.get_mut(..frame_len?)?;
        Some((RxFrame { frame }, TxBuffer { buffer: &mut self.tx_buffer }))
    }

    fn transmit(&mut self, cx: &mut Context<'_>) -> Option<TxBuffer<'_>> {
        if !self.can_transmit() {
            // Poll again instead of waiting for an interrupt, because the FIFO has space as soon as
            // one frame has been sent.
            cx.waker().wake_by_ref();
            return None;
        }
        Some(TxBuffer { buffer: &mut self.tx_buffer })
    }

    /// Returns the link state. The network stack calls this method on every poll. While the link is
    /// down, the method also starts a timer, because the stack might otherwise never be polled
    /// again.
    fn link_state(&mut self, cx: &mut Context<'_>) -> LinkState {
        if read_phy_register(PHY_STATUS) & PHY_LINK_IS_UP != 0 {
            return LinkState::Up;
        }
        let _ = pin!(Timer::after(LINK_POLL_INTERVAL)).poll(cx);
        LinkState::Down
    }

    fn capabilities(&self) -> Capabilities {
        let mut capabilities = Capabilities::default();
        capabilities.max_transmission_unit = MAX_FRAME_LEN;
        capabilities.max_burst_size = Some(1);
        capabilities
    }

    fn hardware_address(&self) -> HardwareAddress {
        let [a, b, c, d] = read_mac_register(MAC_ADDRESS_LOW).to_le_bytes();
        let [e, f, ..] = read_mac_register(MAC_ADDRESS_HIGH).to_le_bytes();
        HardwareAddress::Ethernet([a, b, c, d, e, f])
    }
}

/// A received frame.
pub struct RxFrame<'a> {
    frame: &'a mut [u8],
}

impl ReceiveToken for RxFrame<'_> {
    fn consume<R, F: FnOnce(&mut [u8]) -> R>(self, f: F) -> R {
        f(self.frame)
    }
}

/// A buffer for one outgoing frame, which is guaranteed to fit into the transmit FIFO.
pub struct TxBuffer<'a> {
    buffer: &'a mut [u8; SEND_BUFFER_LEN],
}

impl TransmitToken for TxBuffer<'_> {
    fn consume<R, F: FnOnce(&mut [u8]) -> R>(self, len: usize, f: F) -> R {
        let result = f(&mut self.buffer[..len]);
        ethernet_register(TX_DATA).write(TX_FIRST_AND_LAST_SEGMENT | len as u32);
        ethernet_register(TX_DATA).write((len as u32) << 16 | len as u32);
        let (words, _) = self.buffer.as_chunks::<WORD_LEN>();
        for word in words.iter().take(len.div_ceil(WORD_LEN)) {
            ethernet_register(TX_DATA).write(u32::from_le_bytes(*word));
        }
        result
    }
}

fn has_pending_frame() -> bool {
    ethernet_register(RX_FIFO).read() >> 16 & 0xff != 0
}

fn read_rx_fifo(buffer: &mut [u8; FIFO_FRAME_LEN], len: usize) {
    let (words, _) = buffer.as_chunks_mut::<WORD_LEN>();
    for word in words.iter_mut().take(len.div_ceil(WORD_LEN)) {
        *word = ethernet_register(RX_DATA).read().to_le_bytes();
    }
}

/// Drops a received frame of `len` bytes. The chip can only skip frames of at least four words, so
/// shorter frames are read and ignored.
fn discard_frame(len: usize) {
    let words = len.div_ceil(WORD_LEN);
    if words >= 4 {
        ethernet_register(RX_DATAPATH).write(RX_SKIP_FRAME);
        spin_until(|| ethernet_register(RX_DATAPATH).read() & RX_SKIP_FRAME == 0);
        return;
    }
    for _ in 0..words {
        ethernet_register(RX_DATA).read();
    }
}

/// Drains the transmit status FIFO, because the chip stops transmitting when that FIFO is full.
fn drain_tx_statuses() {
    for _ in 0..MAX_TX_STATUSES {
        if ethernet_register(TX_FIFO).read() >> 16 & 0xff == 0 {
            return;
        }
        ethernet_register(TX_STATUS).read();
    }
}

fn read_phy_register(register: u32) -> u32 {
    write_mac_register(MAC_PHY_COMMAND, PHY_ADDRESS | register << 6 | PHY_BUSY);
    spin_until(|| read_mac_register(MAC_PHY_COMMAND) & PHY_BUSY == 0);
    read_mac_register(MAC_PHY_DATA)
}

fn read_mac_register(register: u32) -> u32 {
    ethernet_register(MAC_COMMAND).write(MAC_BUSY | MAC_READ | register);
    spin_until(|| ethernet_register(MAC_COMMAND).read() & MAC_BUSY == 0);
    ethernet_register(MAC_DATA).read()
}

fn write_mac_register(register: u32, value: u32) {
    ethernet_register(MAC_DATA).write(value);
    ethernet_register(MAC_COMMAND).write(MAC_BUSY | register);
    spin_until(|| ethernet_register(MAC_COMMAND).read() & MAC_BUSY == 0);
}

/// Busy-waits until `condition` returns `true`. Returns `false` after [`MAX_SPINS`] attempts.
fn spin_until(condition: impl Fn() -> bool) -> bool {
    (0..MAX_SPINS).any(|_| condition())
}
