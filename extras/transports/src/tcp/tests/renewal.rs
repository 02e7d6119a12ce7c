//! Renewals and expiries. Most tests poll the files themselves, at times of their choice.

use std::time::Instant;

use super::super::security::MAX_TLS_AGE;
use super::certificates::{LEAF, Pki, warnings};
use super::tls::{load, open_with};
use super::*;
use crate::Tls;
use crate::tls::{HANDOVER, Watcher};

const MINUTE: Duration = Duration::from_mins(1);

/// The files `own.crt`, `own.key` and `trusted.crt` of a member.
struct Mount {
    files: Pki,
    watcher: Watcher,
    tls: Tls,
    started_at: Instant,
}

impl Mount {
    fn new(secret: &Pki) -> Self {
        let files = Pki::new();
        copy_secret(secret, &files);
        let (watcher, tls) = Watcher::new(files.files("own", "trusted")).unwrap();
        Self { files, watcher, tls, started_at: Instant::now() }
    }

    fn poll(&mut self, elapsed: Duration, clock: SystemTime) {
        // New contents count once they have been read twice.
        for _ in 0..2 {
            self.watcher.poll(&self.tls, self.started_at + elapsed, clock);
        }
    }

    fn warnings(&self, text: &str) -> usize {
        warnings(&[self.files.path("").to_str().unwrap(), text])
    }
}

fn secret(extensions: &str) -> Pki {
    let pki = Pki::new();
    pki.issue("a", "ca", extensions);
    pki
}

fn copy_secret(secret: &Pki, to: &Pki) {
    for (from, file) in [("a.crt", "own.crt"), ("a.key", "own.key"), ("ca.crt", "trusted.crt")] {
        to.write(file, secret.read(from));
    }
}

fn date_option(name: &str, time: SystemTime) -> String {
    let date = humantime::format_rfc3339_seconds(time).to_string().replace(['-', 'T', ':'], "");
    format!("-{name} {date}")
}

/// Returns whether a new connection carries a packet.
async fn connects(from: &Tls, to: &Tls) -> bool {
    let (from, to) = (open_with(from.clone()), open_with(to.clone()));
    from.send(b"packet", to.address()).unwrap();
    until(|| to.stats().packets_received + to.stats().tls_errors > 0).await;
    to.stats().packets_received > 0
}

#[tokio::test]
async fn a_new_ca_or_name_may_reach_the_members_two_minutes_apart() {
    let old = secret(LEAF);
    let renamed = Pki::new();
    ["ca.crt", "ca.key"].into_iter().for_each(|file| renamed.write(file, old.read(file)));
    renamed.issue("a", "ca", "subjectAltName=DNS:renamed.test");
    for new in [secret(LEAF), renamed] {
        let [stale, mut first, mut last] = [(); 3].map(|()| Mount::new(&old));
        copy_secret(&new, &first.files);
        for minute in 0..=8 {
            if minute == 2 {
                copy_secret(&new, &last.files);
            }
            first.poll(minute * MINUTE, SystemTime::now());
            last.poll(minute * MINUTE, SystemTime::now());
            assert!(connects(&first.tls, &last.tls).await, "minute {minute}");
            assert!(connects(&last.tls, &first.tls).await, "minute {minute}");
        }
        assert!(connects(&Mount::new(&new).tls, &last.tls).await);
        assert!(!connects(&stale.tls, &last.tls).await);
    }
}

#[tokio::test]
async fn the_shared_name_may_change_while_each_member_keeps_its_own() {
    let ca = Pki::new();
    let secret = |own: &str, shared: &str| {
        let pki = Pki::new();
        ["ca.crt", "ca.key"].into_iter().for_each(|file| pki.write(file, ca.read(file)));
        pki.issue("a", "ca", &format!("subjectAltName=DNS:{own}.test,DNS:{shared}.test"));
        pki
    };
    let [mut first, last] = ["db-1", "db-2"].map(|own| Mount::new(&secret(own, "old")));
    copy_secret(&secret("db-1", "new"), &first.files);
    for minute in 0..=2 {
        first.poll(minute * MINUTE, SystemTime::now());
        assert!(connects(&first.tls, &last.tls).await, "minute {minute}");
        assert!(connects(&last.tls, &first.tls).await, "minute {minute}");
    }
}

/// Attack: connecting or listening without an accepted certificate.
#[tokio::test]
async fn a_removed_ca_is_refused_after_six_minutes() {
    let (kept, removed) = (secret(LEAF), secret(LEAF));
    let (only, both) = (kept.read("ca.crt"), kept.read("ca.crt") + &removed.read("ca.crt"));
    [&kept, &removed].into_iter().for_each(|pki| pki.write("ca.crt", &both));
    let (mut member, outsider) = (Mount::new(&kept), Mount::new(&removed));
    member.files.write("trusted.crt", only);
    member.poll(Duration::ZERO, SystemTime::now());
    assert!(connects(&outsider.tls, &member.tls).await);
    member.poll(2 * HANDOVER, SystemTime::now());
    assert!(!connects(&outsider.tls, &member.tls).await);
    assert!(!connects(&member.tls, &outsider.tls).await);
}

#[tokio::test]
async fn files_that_change_in_several_steps_neither_skip_nor_prolong_the_handover() {
    let (old, new) = (secret(LEAF), secret(LEAF));
    let (mut member, stale, renewed) = (Mount::new(&old), Mount::new(&old), Mount::new(&new));
    let both = old.read("ca.crt") + &new.read("ca.crt");
    member.files.write("trusted.crt", &both);
    member.poll(Duration::ZERO, SystemTime::now());
    for minute in 1..=2 {
        new.issue("a", "ca", LEAF);
        copy_secret(&new, &member.files);
        member.files.write("trusted.crt", &both);
        member.poll(minute * MINUTE, SystemTime::now());
        assert!(connects(&member.tls, &stale.tls).await, "minute {minute}");
    }
    member.poll(HANDOVER, SystemTime::now());
    assert!(connects(&member.tls, &renewed.tls).await);
}

#[tokio::test]
async fn a_member_accepts_a_certificate_from_a_faster_clock_but_waits_with_its_own() {
    let pki = secret(LEAF);
    let mut slow = Mount::new(&pki);
    let old_end = slow.tls.expires_at();
    let start = SystemTime::now() + 9 * MINUTE;
    pki.sign("a", "ca", LEAF, &format!("{} -days 3", date_option("startdate", start)));
    let renewed = Mount::new(&pki);
    assert!(connects(&renewed.tls, &slow.tls).await && connects(&slow.tls, &renewed.tls).await);

    copy_secret(&pki, &slow.files);
    slow.poll(Duration::ZERO, SystemTime::now());
    assert_eq!(slow.tls.expires_at(), old_end);
    slow.poll(MINUTE, start);
    assert!(slow.tls.expires_at() > old_end);
}

#[tokio::test]
async fn an_old_connection_is_used_until_a_new_one_is_accepted() {
    let old = secret(LEAF);
    let (mut server, client) = (Mount::new(&old), Mount::new(&old));
    let (a, b) = (open_with(client.tls.clone()), open_with(server.tls.clone()));
    a.deliver_to(&b).await;
    copy_secret(&secret(LEAF), &server.files);
    for elapsed in [Duration::ZERO, 2 * HANDOVER] {
        server.poll(elapsed, SystemTime::now());
    }
    let keep_sending = async |minutes| {
        for _ in 0..minutes {
            a.deliver_to(&b).await;
            // Let the acknowledgment and the handshake arrive.
            time::sleep(Duration::from_millis(100)).await;
            skip(MINUTE).await;
        }
    };
    keep_sending(MAX_TLS_AGE.as_secs() / 60 + 2).await;
    assert!(a.stats().tls_errors > 0);

    copy_secret(&old, &server.files);
    for elapsed in [2 * HANDOVER, 3 * HANDOVER] {
        server.poll(elapsed, SystemTime::now());
    }
    keep_sending(2).await;
    // Only the connection that has taken over meanwhile can carry these packets.
    copy_secret(&secret(LEAF), &server.files);
    for elapsed in [3 * HANDOVER, 5 * HANDOVER] {
        server.poll(elapsed, SystemTime::now());
    }
    keep_sending(3).await;
    assert_eq!(a.stats().packets_dropped, 0);
}

/// Kubernetes links each file through the link `..data`, and replaces only that link.
#[cfg(unix)]
#[tokio::test]
async fn a_swapped_directory_link_is_noticed() {
    use std::os::unix::fs::symlink;

    let (old, new, mount) = (secret(LEAF), secret(LEAF), Pki::new());
    symlink(old.path(""), mount.path("..data")).unwrap();
    for (file, link) in [("a.crt", "a.crt"), ("a.key", "a.key"), ("ca.crt", "trusted.crt")] {
        symlink(format!("..data/{file}"), mount.path(link)).unwrap();
    }
    let tls = mount.files("a", "trusted").load().unwrap();
    new.write("both.crt", old.read("ca.crt") + &new.read("ca.crt"));
    let (a, b) = (open_with(tls.clone()), load(old.files("a", "ca")));
    let renewed = new.files("a", "both").load().unwrap();
    assert!(!connects(&renewed, &tls).await);

    symlink(new.path(""), mount.path("..next")).unwrap();
    std::fs::rename(mount.path("..next"), mount.path("..data")).unwrap();
    soon(async {
        while !connects(&renewed, &tls).await {
            a.deliver_to(&b).await;
            time::sleep(Duration::from_millis(100)).await;
        }
    })
    .await;
    assert_eq!(a.stats(), TcpStats::default());
}

#[tokio::test]
async fn a_bad_renewal_keeps_the_certificate_until_a_good_one_follows() {
    let pki = secret(LEAF);
    let (mut member, peer) = (Mount::new(&pki), Mount::new(&pki));
    pki.add_key("a");
    pki.sign("a", "ca", LEAF, "-days 3");
    member.files.write("own.crt", pki.read("a.crt"));
    for seconds in [0, 30] {
        member.poll(Duration::from_secs(seconds), SystemTime::now());
    }
    assert_eq!(member.warnings("does not match"), 1);
    assert!(connects(&member.tls, &peer.tls).await && connects(&peer.tls, &member.tls).await);

    member.files.write("own.key", pki.read("a.key"));
    member.poll(MINUTE, SystemTime::now());
    assert!(member.tls.expires_at() > peer.tls.expires_at());
}

#[test]
fn the_expiry_of_a_certificate_or_its_ca_is_announced() {
    let now = SystemTime::now();
    // The CA lasts for 30 days.
    for (days, subject) in [(10, "the certificate in"), (100, "the CA \"CN=ca\"")] {
        let pki = secret(LEAF);
        pki.sign("a", "ca", LEAF, &format!("-days {days}"));
        let mut member = Mount::new(&pki);
        let lifetime = Duration::from_hours(24) * days.min(30);
        let left = member.tls.expires_at().unwrap().duration_since(now).unwrap();
        assert!(left.abs_diff(lifetime) < MINUTE, "{left:?}");

        for (percent, expected) in [(70, [0, 0]), (85, [1, 0]), (85, [1, 0]), (101, [1, 1])] {
            let elapsed = lifetime * percent / 100;
            member.poll(elapsed, now + elapsed);
            assert_eq!(["expires at", "has expired"].map(|it| member.warnings(it)), expected);
        }
        assert_eq!(member.warnings(subject), 2);
    }
}
