//! The rate limits on refutations, on direct replies to accusers, and on pages of the table.

use swim_protocol::wire::Message;
use swim_protocol::{Config, Label};

use super::timers::SECOND;
use super::{Input, Micros, Model, NodeView};
use crate::node::setup::LOCAL;

pub struct Rates {
    refutations: TokenBucket,
    replies: TokenBucket,
    pages: TokenBucket,
}

struct TokenBucket {
    interval: Micros,
    burst: Micros,
    full_at: Micros,
}

impl Rates {
    pub fn new(config: &Config) -> Self {
        Self {
            refutations: TokenBucket::new(20, 20),
            replies: TokenBucket::new(40, 40),
            pages: TokenBucket::new(config.tuning_values().max_pages_per_second.into(), 50),
        }
    }
}

impl Model {
    pub(super) fn check_rates(&mut self, input: Input<'_>, node: &NodeView<'_>) {
        let Rates { refutations, replies, pages } = &mut self.rates;
        for _ in self.stats.refutations..node.stats.refutations {
            assert!(refutations.take(self.now), "Refutation: the rate is too high");
        }
        if node.stats.refutations_deferred > self.stats.refutations_deferred {
            assert!(!refutations.take(self.now), "Refutation: it is deferred below the limit");
        }
        let Input::Packet { packet, .. } = input else { return };
        // An ack can cause a gossip packet with tombstones, which looks like a reply to an accuser.
        let may_cause_gossip = matches!(packet.message, Some(Message::Ack(_)));
        for sent in self.sent.iter().filter(|sent| !sent.is_expected) {
            let is_reply = sent.first_update == Some(LOCAL.id()) && sent.label != Label::default();
            match sent.message {
                None if is_reply && !may_cause_gossip => {
                    assert!(replies.take(self.now), "Direct notification: the rate is too high");
                }
                Some(Message::Page(_)) => {
                    assert!(pages.take(self.now), "Table pull: the rate is too high");
                }
                _ => {}
            }
        }
    }
}

impl TokenBucket {
    fn new(per_second: Micros, burst: Micros) -> Self {
        Self { interval: SECOND / per_second, burst, full_at: 0 }
    }

    fn take(&mut self, now: Micros) -> bool {
        let full_at = self.full_at.max(now) + self.interval;
        let has_token = full_at - now <= self.burst * self.interval;
        if has_token {
            self.full_at = full_at;
        }
        has_token
    }
}
