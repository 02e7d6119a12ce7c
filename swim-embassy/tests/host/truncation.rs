//! A board whose rows are too small for the tags of another member.

use swim_embassy::Resources;
use swim_embassy::swim_protocol::{Config, Event, Identity, TagsBuf, Warning};

use crate::world::{MEMBERS, World, endpoint, id, secs};

#[test]
fn a_board_keeps_the_tags_that_it_has_named() {
    let mut world = World::new(1);
    let tags = TagsBuf::<64>::new("db").unwrap().with("app", "web").unwrap();
    let tags = tags.with("role", "db").unwrap();
    let (_, attachment) = world.attached_stack(1, Resources::<MEMBERS, 64>::new());
    let identity = Identity::new(id(1), endpoint(1)).with_metadata(tags.as_bytes());
    let (_, runner) = attachment.create(identity, Config::lan(), 1).unwrap();
    world.spawn(1, async move { runner.run().await });
    for (number, needed, kept) in
        [(2, &[][..], [Some("web"), None]), (3, &["role"], [None, Some("db")])]
    {
        let board = world.board(number, Config::lan());
        board.swim.keep_tags(needed);
        board.swim.add_seed(endpoint(1)).unwrap();
        world.run_for(secs(5));
        let row = board.swim.member(id(1)).unwrap();
        assert_eq!(([row.tag("app"), row.tag("role")], row.truncated), (kept, true));
        assert!(board.has_event(Event::Warning(Warning::MetadataTruncated(id(1)))));
    }
}
