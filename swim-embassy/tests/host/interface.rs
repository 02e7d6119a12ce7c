//! A network driver with a configurable medium, MTU and checksum offload.

use std::task::Context;

use embassy_net_driver_channel::driver::{
    Capabilities, Checksum, Driver, HardwareAddress, LinkState,
};
use embassy_net_driver_channel::{RxToken, TxToken};

use crate::hub::MTU;

#[derive(Clone, Copy)]
pub struct Interface {
    pub address: fn(u8) -> HardwareAddress,
    pub mtu: usize,
    /// The checksums that are left to software.
    pub checksums: Checksum,
}

impl Default for Interface {
    fn default() -> Self {
        let address = |number| HardwareAddress::Ethernet([2, 0, 0, 0, 0, number]);
        Self { address, mtu: MTU, checksums: Checksum::Both }
    }
}

pub struct Device(pub embassy_net_driver_channel::Device<'static, MTU>, pub Interface);

impl Driver for Device {
    type RxToken<'a> = RxToken<'a, MTU>;
    type TxToken<'a> = TxToken<'a, MTU>;

    fn receive(&mut self, cx: &mut Context<'_>) -> Option<(Self::RxToken<'_>, Self::TxToken<'_>)> {
        self.0.receive(cx)
    }

    fn transmit(&mut self, cx: &mut Context<'_>) -> Option<Self::TxToken<'_>> {
        self.0.transmit(cx)
    }

    fn link_state(&mut self, cx: &mut Context<'_>) -> LinkState {
        self.0.link_state(cx)
    }

    fn capabilities(&self) -> Capabilities {
        let mut capabilities = self.0.capabilities();
        capabilities.max_transmission_unit = self.1.mtu;
        capabilities.checksum.ipv4 = self.1.checksums;
        capabilities.checksum.udp = self.1.checksums;
        capabilities
    }

    fn hardware_address(&self) -> HardwareAddress {
        self.0.hardware_address()
    }
}
