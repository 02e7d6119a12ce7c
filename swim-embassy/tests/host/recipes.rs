//! Runs the recipes of the guide: a sensor with deep sleep, and a firmware update.

use embassy_time::{Duration, Instant};
use swim_embassy::Ipv4Endpoint;
use swim_embassy::swim_protocol::{Config, Event, TagsBuf};

use crate::world::{Board, Handle, METADATA, World, endpoint, id, secs};

const DEVICE: u8 = 7;

/// Returns the time at which to boot again. The runner must run meanwhile.
async fn report(swim: Handle, gateway: Ipv4Endpoint, reading: &str) -> Instant {
    swim.set_tag("t", reading).expect("a short reading");
    swim.add_seed(gateway).expect("a valid seed");
    let wake_at = Instant::now() + Duration::from_secs(600);
    // This joins first. Without a gateway, it gives up after 5 s, and the battery comes first.
    let _ = swim.sleep_until(wake_at).await;
    wake_at
}

/// `install` writes the new image and resets the chip, so it returns only if it has failed.
async fn update(swim: Handle, install: impl AsyncFnOnce()) {
    // Allow for the erase, the write, the bootloader's swap, and a rollback.
    let _ = swim.sleep_until(Instant::now() + Duration::from_secs(120)).await;
    install().await;
    swim.wake();
}

#[test]
fn the_guide_shows_the_tested_recipes() {
    let guide = include_str!("../../../docs/microcontrollers.md");
    let recipes = include_str!("recipes.rs").split("\n\n").filter(|it| it.starts_with("/// "));
    assert_eq!(recipes.filter(|recipe| guide.contains(recipe)).count(), 2);
}

#[test]
fn a_sensor_with_deep_sleep_reports_each_reading_and_causes_no_alarm() {
    let mut world = World::new(1);
    let boards = world.cluster(2, Config::lan());
    for reading in ["21.5", "19.0", "23.5", "20.0"] {
        let swim = boot(&mut world).swim;
        world.spawn(DEVICE, async move {
            report(swim, endpoint(1), reading).await;
        });
        world.run_for(secs(2));
        world.power_off(DEVICE);
        world.run_for(secs(600));
        for board in &boards {
            let sensor = board.swim.member(id(DEVICE)).unwrap();
            assert_eq!((sensor.tag("t"), sensor.asleep), (Some(reading), true));
        }
    }
    assert_no_alarm(&boards);
}

#[test]
fn updates_cause_no_alarm_whether_they_succeed_or_fail() {
    let mut world = World::new(2);
    let boards = world.cluster(3, Config::lan());
    let join = |world: &mut World| {
        let device = boot(world);
        device.swim.add_seed(endpoint(1)).unwrap();
        device
    };
    let mut device = join(&mut world);
    for succeeds in [true, false, true, true, true] {
        world.run_for(secs(10));
        assert!(boards.iter().all(|board| board.swim.healthy_members(|_| true).count() == 4));
        world
            .spawn(DEVICE, update(device.swim, async || embassy_time::Timer::after_secs(30).await));
        world.run_for(secs(2));
        // The erase blocks the executor.
        world.halt(DEVICE, secs(25));
        world.run_for(secs(25));
        if succeeds {
            world.power_off(DEVICE);
            world.run_for(secs(20));
            device = join(&mut world);
        }
    }
    world.run_for(secs(10));
    assert!(boards.iter().all(|board| board.swim.healthy_members(|_| true).count() == 4));
    assert_no_alarm(&boards);
}

fn boot(world: &mut World) -> Board {
    let name = TagsBuf::<METADATA>::new("s1").unwrap();
    world.board_with_metadata(DEVICE, Config::lan(), name.as_bytes())
}

fn assert_no_alarm(boards: &[Board]) {
    for board in boards {
        assert!(!board.has_event(Event::MemberSuspected(id(DEVICE))), "{:?}", board.events());
        assert_eq!(board.deaths(), [0; 0]);
    }
}
