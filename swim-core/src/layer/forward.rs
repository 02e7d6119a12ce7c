//! Implements [`Layer`](super::Layer) for a type that contains other layers.

/// Defines all methods of a `Layer<ADDRESS, STORAGE>`. They match `self` against a pattern, and
/// call one or two layers in order. If the pattern does not match, they do nothing.
#[doc(hidden)]
#[macro_export]
macro_rules! __forward_layer {
    (earliest $only:expr) => { $only };
    (earliest $first:expr, $second:expr) => {
        match ($first, $second) {
            (Some(first), Some(second)) => Some(first.min(second)),
            (first, second) => first.or(second),
        }
    };
    ($address:ty, $storage:ty, $parts:pat => $($layer:expr),+) => {
        fn capabilities(&self) -> $crate::Capabilities {
            let $parts = self else { return $crate::Capabilities::NONE };
            $($layer.capabilities())|+
        }

        fn handle_packet(
            &mut self,
            cx: &mut $crate::layer::Context<'_, $address, $storage>,
            received: &$crate::AcceptedPacket<'_>,
        ) {
            let $parts = self else { return };
            $($layer.handle_packet(cx, received);)+
        }

        fn handle_event(
            &mut self,
            cx: &mut $crate::layer::Context<'_, $address, $storage>,
            event: &$crate::Event<$address>,
        ) {
            let $parts = self else { return };
            $($layer.handle_event(cx, event);)+
        }

        fn handle_timeout(&mut self, cx: &mut $crate::layer::Context<'_, $address, $storage>) {
            let $parts = self else { return };
            $($layer.handle_timeout(cx);)+
        }

        fn handle_port_unreachable(
            &mut self,
            cx: &mut $crate::layer::Context<'_, $address, $storage>,
            address: $address,
        ) {
            let $parts = self else { return };
            $($layer.handle_port_unreachable(cx, address);)+
        }

        fn poll_transmit(
            &mut self,
            cx: &mut $crate::layer::Context<'_, $address, $storage>,
            buffer: &mut [u8],
        ) -> Option<$crate::Transmit<$address>> {
            let $parts = self else { return None };
            None$(.or_else(|| $layer.poll_transmit(cx, buffer)))+
        }

        fn poll_timeout(&self) -> Option<$crate::Instant> {
            let $parts = self else { return None };
            $crate::__forward_layer!(earliest $($layer.poll_timeout()),+)
        }

        fn flush(
            &mut self,
            cx: &mut $crate::layer::Context<'_, $address, $storage>,
            requested_at: $crate::Instant,
        ) -> Option<$crate::Instant> {
            let $parts = self else { return None };
            $crate::__forward_layer!(earliest $($layer.flush(cx, requested_at)),+)
        }
    };
}

pub use __forward_layer as forward_layer;
