//! A member that loses its ID to another live node.

use std::net::SocketAddr;

use swim_tokio::AnnouncementOutcome::NoPeers;
use swim_tokio::error::{CallError, LeaveError};
use swim_tokio::unstable::SwimExt;
use swim_tokio::{Event, Events, Status, Update};

use crate::common::{Peer, completes, event, eventually};

/// Two members with the same name, and a third member that knows both.
struct ConflictingMembers {
    common: Peer,
    loser: Peer,
    events_of_loser: Events,
    winner: Peer,
}

async fn start_conflict() -> ConflictingMembers {
    let twin = || Peer::named("twin");
    let (common, one, other) = (Peer::named("common").await, twin().await, twin().await);
    let (mut events_of_one, mut events_of_other) = (one.swim.events(), other.swim.events());
    one.join(&common).await;
    other.swim.add_seeds(&[common.addr()]).await.unwrap();
    let decided = async {
        tokio::select! {
            () = loses(&mut events_of_one) => true,
            () = loses(&mut events_of_other) => false,
        }
    };
    match completes("the conflict", decided).await {
        true => {
            ConflictingMembers { common, loser: one, events_of_loser: events_of_one, winner: other }
        }
        false => ConflictingMembers {
            common,
            loser: other,
            events_of_loser: events_of_other,
            winner: one,
        },
    }
}

async fn loses(events: &mut Events) {
    loop {
        let update = events.next().await.expect("the runner runs");
        if matches!(update, Update::Event { event: Event::IdLost { .. }, .. }) {
            return;
        }
    }
}

#[tokio::test]
async fn leaving_after_a_lost_conflict_is_an_error_and_final() {
    let ConflictingMembers { loser, mut events_of_loser, winner, .. } = start_conflict().await;
    assert_eq!(loser.swim.id_holder().unwrap().address, winner.addr());
    let lost = Err(CallError::Failed(LeaveError::IdLost));
    assert_eq!(completes("leave", loser.swim.leave()).await, lost);
    event(&mut events_of_loser, Event::LeftCluster(NoPeers)).await;
    assert_eq!(completes("leave again", loser.swim.leave()).await, lost);
    completes("shutdown", winner.swim.shutdown()).await;
    drop(loser.swim);
    completes("the runner", loser.task).await.expect("it did not panic");
}

#[tokio::test]
async fn a_member_without_handles_gets_its_id_back() {
    let ConflictingMembers { common, loser, winner, .. } = start_conflict().await;
    let (id, address): (_, SocketAddr) = (loser.id(), loser.addr());
    drop(loser.swim);
    completes("shutdown", winner.swim.shutdown()).await;
    let is_back = || {
        let member = common.swim.member(id);
        member.is_some_and(|it| it.address == Some(address) && it.status == Status::Alive)
    };
    eventually("the loser is a member again", is_back).await;
    assert!(!loser.task.is_finished());
}
