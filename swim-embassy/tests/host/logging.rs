//! What the `log` feature shows.

use std::cell::RefCell;

use embassy_time::Timer;
use swim_embassy::swim_protocol::{Config, Label};

use crate::world::{PORT, World, endpoint, ip, secs, udp_socket};

thread_local! {
    static LINES: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

#[test]
fn rejected_and_dropped_packets_are_logged_at_most_once_a_second() {
    log::set_logger(&ThreadLog).unwrap();
    log::set_max_level(log::LevelFilter::Debug);
    let mut world = World::new(1);
    let seed = world.board(1, Config::lan());
    let joiner = world.board(2, Config::lan().with_label(Label::new("other")));
    joiner.swim.add_seed(endpoint(1)).unwrap();
    world.run_for(secs(3));

    let mut lines = LINES.take();
    lines.retain(|line| line.contains("10.0.0.2") && line.contains("different label"));
    assert!((1..=3).contains(&lines.len()), "{lines:?}");
    assert!(seed.swim.stats().rejected_label > 3);

    let mut socket = udp_socket(world.stack(9));
    socket.bind(1_234).unwrap();
    world.spawn(9, async move {
        loop {
            socket.send_to(&[0; 1_472], (ip(1), PORT)).await.unwrap();
            Timer::after_millis(20).await;
        }
    });
    world.kill(&joiner);
    world.run_for(secs(3));
    let mut lines = LINES.take();
    lines.retain(|line| line.contains("dropped"));
    assert!((1..=4).contains(&lines.len()), "{lines:?}");
    assert!(seed.swim.socket_stats().datagrams_truncated > 100);
}

struct ThreadLog;

impl log::Log for ThreadLog {
    fn enabled(&self, _: &log::Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &log::Record<'_>) {
        LINES.with_borrow_mut(|lines| lines.push(record.args().to_string()));
    }

    fn flush(&self) {}
}
