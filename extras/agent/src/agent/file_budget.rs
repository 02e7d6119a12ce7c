//! Divides the limit on open files among the listeners, so that clients cannot take the file
//! descriptors that checks, handlers and the data directory need.

/// The limit that the agent asks for. It allows every listener its full number of connections.
const FILES_WANTED: usize = 10_240;
/// A quarter of the limit, and at least this many descriptors, are never given to clients.
const RESERVE_MIN: usize = 48;
/// Connections of each control listener (the socket, and `--http`), of DNS, and of Consul's API.
const CONTROL_MAX: usize = 384;
const DNS_MAX: usize = 128;
const CONSUL_MAX: usize = 5_376;
/// A listener gets this many connections even if the limit is too low for them.
const LISTENER_MIN: usize = 5;

/// The maximum number of concurrent connections of each listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileBudget {
    /// For each of the two control listeners.
    pub control: usize,
    pub dns: usize,
    pub consul: usize,
}

impl FileBudget {
    /// Raises the soft limit of the process as far as needed and permitted, and divides it.
    pub fn of_process(has_consul: bool) -> Self {
        Self::new(raise_limit(), has_consul)
    }

    fn new(limit: usize, has_consul: bool) -> Self {
        let available = limit.saturating_sub(RESERVE_MIN.max(limit / 4));
        // Blocking queries need many connections, so Consul's API gets at least half.
        let for_others = if has_consul { available / 2 } else { available };
        let others_max = 2 * CONTROL_MAX + DNS_MAX;
        let scaled = |max: usize| (max * for_others.min(others_max) / others_max).max(LISTENER_MIN);
        let (control, dns) = (scaled(CONTROL_MAX), scaled(DNS_MAX));
        let consul = available.saturating_sub(2 * control + dns).clamp(LISTENER_MIN, CONSUL_MAX);
        Self { control, dns, consul: if has_consul { consul } else { 0 } }
    }
}

/// Returns the limit that is then in force.
#[cfg(unix)]
fn raise_limit() -> usize {
    use nix::sys::resource::{Resource::RLIMIT_NOFILE, getrlimit, setrlimit};

    /// The lowest usual default, that of macOS.
    const FILES_ASSUMED: usize = 256;

    let Ok((mut soft, hard)) = getrlimit(RLIMIT_NOFILE) else { return FILES_ASSUMED };
    let wanted = hard.min(FILES_WANTED as _);
    if soft < wanted && setrlimit(RLIMIT_NOFILE, wanted, hard).is_ok() {
        soft = wanted;
    }
    usize::try_from(soft).unwrap_or(usize::MAX)
}

/// Windows has no such limit for sockets.
#[cfg(not(unix))]
fn raise_limit() -> usize {
    FILES_WANTED
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_listeners_together_leave_a_quarter_of_the_files() {
        for limit in 128..=FILES_WANTED {
            for has_consul in [false, true] {
                let FileBudget { control, dns, consul } = FileBudget::new(limit, has_consul);
                assert!(2 * control + dns + consul <= limit - limit / 4, "{limit}");
            }
        }
        let full = FileBudget { control: CONTROL_MAX, dns: DNS_MAX, consul: CONSUL_MAX };
        assert_eq!(FileBudget::new(FILES_WANTED, true), full);
        assert_eq!(FileBudget::new(usize::MAX, true), full);
    }
}
