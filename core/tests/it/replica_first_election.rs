//! The first election does not wait for a whole timeout once the other members are connected.
use crate::one_member::member;
use detcd_core::{
    ClusterId, Config, Effect, Effects, Input, MemberId, Moment, Replica, Span, wal::BOOTSTRAP_TERM,
};

const BOOT_TIME: Moment = Moment(1_000_000_000);

/// The time from boot to the first campaign, for a member whose two peers connect immediately.
fn time_to_first_campaign(seed: u64, advance: bool) -> Span {
    let initial_member = |id| member(id, &format!("m{id}"));
    let initial_members = vec![initial_member(1), initial_member(2), initial_member(3)];
    let config = Config {
        heartbeat_interval: Span::millis(500),
        election_timeout: Span::secs(5),
        advance_first_election: advance,
        ..Config::new(initial_member(1), ClusterId(1), initial_members)
    };
    let mut effects = Effects::default();
    let mut replica = Replica::boot(config, None, seed, BOOT_TIME, &mut effects);
    let mut now = BOOT_TIME;
    let mut inputs: Vec<Input> = [2, 3].map(|peer| Input::Linked { peer: MemberId(peer) }).into();
    loop {
        let wake = replica.turn(now, inputs.drain(..), &mut effects);
        for effect in effects.drain() {
            match effect {
                Effect::Persist { upto, .. } => inputs.push(Input::Persisted { upto }),
                Effect::Send { message, .. } if message.term > BOOTSTRAP_TERM => return now - BOOT_TIME,
                _ => {}
            }
        }
        if inputs.is_empty() {
            now = now.max(wake.expect("the election timer runs"));
        }
    }
}

#[test]
fn connected_members_campaign_before_a_whole_timeout_but_after_two_heartbeats() {
    let times = |advance| (0..50).map(move |seed| time_to_first_campaign(seed, advance));
    assert!(times(true).all(|time| time >= Span::secs(1) && time <= Span::secs(6)));
    assert!(times(true).any(|time| time < Span::secs(2)));
    assert!(times(false).all(|time| time >= Span::secs(5)));
}
