//! Fuzzes replay attacks on the messaging layer.

use core::time::Duration;

use swim_fuzz_harness::{MessageCarrier, fuzz_replay_attacks_on};
use swim_messages::{CAPABILITY, Event, HeapMemory, Messages, MessagesConfig, PayloadKind};
use swim_protocol::NodeId;
use swim_protocol::layer::{Context, Layer};
use swim_protocol::storage::Growable;
use swim_protocol::unstable::ContextExt;

const DIRECT_MESSAGE_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs [`swim_fuzz_harness::fuzz_replay_attacks`] with the messaging layer.
///
/// # Panics
///
/// Panics if an invariant is violated.
pub fn fuzz_replay_attacks(bytes: &[u8]) {
    fuzz_replay_attacks_on(CAPABILITY, start_carrier, bytes);
}

fn start_carrier(cx: &Context<'_, u16, Growable>) -> Box<dyn MessageCarrier> {
    let run = (cx.id(), cx.local().generation);
    let (config, memory) = (MessagesConfig::lan(), HeapMemory::default());
    Box::new(Carrier(Messages::new(config, memory, run, cx.secret(), cx.now())))
}

struct Carrier(Messages<HeapMemory>);

impl MessageCarrier for Carrier {
    fn layer(&mut self) -> &mut dyn Layer<u16, Growable> {
        &mut self.0
    }

    fn send(&mut self, cx: &Context<'_, u16, Growable>, to: Option<NodeId>, message: &[u8]) {
        let payload = (PayloadKind::Message, message);
        // Sending fails if the log is full, or if the recipient is unknown or the sender itself.
        match to {
            Some(to) => _ = self.0.send_to(cx, to, payload, DIRECT_MESSAGE_TIMEOUT, cx.now()),
            None => _ = self.0.broadcast(message, cx.now()),
        }
    }

    fn poll_message(&mut self) -> Option<Vec<u8>> {
        loop {
            if let Event::Message { bytes, .. } = self.0.poll_event()? {
                return Some(bytes.to_vec());
            }
        }
    }
}
