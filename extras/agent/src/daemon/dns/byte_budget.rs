//! Limits the bytes that the server sends over UDP to each address, because the source address of a
//! query may be that of a victim.

use std::net::IpAddr;

use super::query::Query;
use super::rate_limit::RateLimiter;

/// The most bytes per second that an address gets.
const MAX_BYTES_PER_SECOND: usize = 1 << 20;
/// The part of the budget that is for complete responses. The rest is for the short responses that
/// send a busy client to TCP, where its address cannot be spoofed.
const COMPLETE_BYTES_PER_SECOND: usize = MAX_BYTES_PER_SECOND / 2;
/// The headers of IPv6, of its fragmentation and of UDP count against the budget, once for each
/// fragment that a response needs on a path with the smallest MTU.
const HEADERS_LEN: usize = 56;
const FRAGMENT_LEN: usize = 1_280 - HEADERS_LEN;

pub struct ByteBudget(RateLimiter);

impl ByteBudget {
    pub fn new() -> Self {
        Self(RateLimiter::new(MAX_BYTES_PER_SECOND))
    }

    /// Returns the response that the budget of `source` allows: the one from `complete`, one that
    /// tells the client to retry over TCP, or none.
    pub fn respond(
        &mut self,
        source: IpAddr,
        query: &Query<'_>,
        complete: impl FnOnce() -> Vec<u8>,
    ) -> Option<Vec<u8>> {
        // Decide before the lookup, so that the budget also limits the CPU time for each source.
        let is_complete = self.0.used(source) < COMPLETE_BYTES_PER_SECOND;
        let response = if is_complete { complete() } else { query.retry_over_tcp_response() };
        let headers_len = HEADERS_LEN * response.len().div_ceil(FRAGMENT_LEN);
        self.0.try_acquire(source, headers_len + response.len()).ok()?;
        Some(response)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Attack: reflecting responses at a victim. One response can be hundreds of times as long as
    /// its query. Beyond half of the budget, responses are no longer than the query. The budgets
    /// are 1,024 counters, which addresses share by a hash that changes every second, so spoofed
    /// addresses use no memory.
    #[tokio::test(start_paused = true)]
    async fn a_flood_gets_complete_responses_then_truncated_ones_then_none() {
        let query = Query::parse(b"\0\x07\0\0\0\x01\0\0\0\0\0\0\x01a\0\0\x01\0\x01").unwrap();
        let mut budget = ByteBudget::new();
        let mut flood = |source: [u8; 4], len: usize| -> Vec<usize> {
            let mut respond = || budget.respond(source.into(), &query, || vec![0; len]);
            (0..20_000).filter_map(|_| Some(respond()?.len())).collect()
        };
        for (len, cost) in [(100, 156), (1_232, 1_344), (65_507, 68_531)] {
            let lens = flood([10, 0, 0, 1], len);
            let complete = lens.iter().take_while(|it| **it == len).count();
            assert_eq!(complete, (512 * 1_024_usize).div_ceil(cost));
            let truncated = &lens[complete..];
            assert!(truncated.len() > 5_000 && truncated.iter().all(|it| *it == 19));
            assert!(complete * cost + truncated.len() * (19 + 56) <= 1_024 * 1_024);
            assert_eq!(flood([127, 0, 0, 1], 100), [100; 20_000]);
            tokio::time::advance(Duration::from_secs(1)).await;
        }
    }
}
