//! The scopes. A full run explores more of each.

use crate::run::full;
use crate::scope::{Scope, three};
use crate::server::Owner;

#[test]
fn anybody_may_close_the_transaction() {
    three(&[1, 1]).explore("two closings at one ballot");
    Scope { lost_answers: true, ..three(&[1, 2]) }.explore("two closings");
    Scope { lost_answers: full(), ..three(&[1, 2, 3]) }.explore("three closings");
    Scope::new(5, if full() { &[1, 2] } else { &[1] }).explore("five servers");
}

#[test]
fn two_owners_may_use_one_gid() {
    let owners = vec![Owner::First, Owner::Second];
    let ballots: &[u8] = if full() { &[1, 2, 3] } else { &[1, 2] };
    Scope { owners, lost_answers: true, ..three(ballots) }.explore("two owners");
}

#[test]
fn two_lists_may_differ_in_one_server() {
    three(&[1, 1]).with_two_lists().explore("two lists, one ballot");
    three(&[1, 2]).with_two_lists().explore("two lists, two ballots");
    let losses = usize::from(full());
    Scope { starts: true, ends: true, losses, ..three(&[1]) }
        .with_two_lists()
        .explore("two lists and recovery");
}

#[test]
fn servers_may_lose_what_they_know() {
    Scope { losses: 1, ..three(&[1, 2]) }.explore("a loss and two closings");
    Scope { losses: 1, ends: true, starts: full(), ..three(&[1]) }.explore("a loss and recovery");
    Scope { losses: 2, ..three(&[1]) }.explore("two losses");
    Scope { losses: 2, backups: false, ..Scope::new(5, &[1]) }.explore("two losses of five servers");
}

#[test]
fn servers_may_get_their_votes_back() {
    let heals =
        |losses, ballots| Scope { heals: true, ends: true, losses, backups: full(), ..three(ballots) };
    Scope { in_turn: true, ..heals(2, &[1]) }.explore("votes back between two losses");
    heals(2, &[1]).explore("votes back and two losses at any time");
    heals(1, if full() { &[1] } else { &[] }).with_two_lists().explore("votes back and two lists");
    Scope { starts: true, in_turn: true, ..heals(1, &[1]) }
        .explore("votes back after a start without a server");
    Scope { floor: true, ..heals(1, &[]) }.explore("votes back and the floor");
}

#[test]
fn each_server_may_raise_its_floor_alone() {
    let floor = |ballots| Scope { floor: true, backups: full(), ..three(ballots) };
    floor(if full() { &[1, 2] } else { &[1] }).explore("floor");
    Scope { ends: true, ..floor(if full() { &[1] } else { &[] }) }.explore("floor and recovery");
    Scope { losses: 1, ..floor(&[1]) }.explore("floor and a loss");
    Scope { losses: 1, ends: true, ..floor(&[]) }.explore("floor, a loss and recovery");
}

#[test]
fn an_operator_may_release_what_is_in_doubt() {
    let releases = |ballots| Scope { releases: true, losses: 2, backups: false, ..three(ballots) };
    Scope { backups: full(), ..releases(&[1]) }.explore("a release");
    Scope { floor: true, ..releases(&[]) }.explore("a release and the floor");
    if full() {
        releases(&[1, 2]).explore("a release and two closings");
    }
}
