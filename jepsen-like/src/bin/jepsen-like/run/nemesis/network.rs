//! The link states of network faults.

use std::fmt;

use crate::run::links::{Endpoint, Link, LinkTable};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// A minority with the leader on one side.
    Halves,
    /// The leader is isolated from all other members.
    Alone,
    /// Each member has links to its neighbours in a ring only. Of three members, two are disconnected.
    Ring,
    /// Messages from the leader are lost; those to it arrive.
    LeaderMuted,
    /// Messages to the leader are lost; those from it arrive.
    LeaderDeaf,
}

impl Shape {
    pub const ALL: [Shape; 5] =
        [Shape::Halves, Shape::Alone, Shape::Ring, Shape::LeaderMuted, Shape::LeaderDeaf];

    pub fn is_one_way(self) -> bool {
        matches!(self, Shape::LeaderMuted | Shape::LeaderDeaf)
    }

    pub fn links(self, members: usize, leader: usize, link: Link) -> LinkTable {
        let mut links = LinkTable::default();
        // Positions relative to the leader.
        let position = |member: usize| (member + members - leader) % members;
        let minority = (members - 1) / 2;
        for from in 0..members {
            for to in (0..members).filter(|to| *to != from) {
                let (a, b) = (position(from), position(to));
                let is_hit = match self {
                    Shape::Halves => (a < minority) != (b < minority),
                    Shape::Alone => a == 0 || b == 0,
                    Shape::Ring if members == 3 => a != 1 && b != 1,
                    Shape::Ring => !matches!(a.abs_diff(b), 1) && a.abs_diff(b) != members - 1,
                    Shape::LeaderMuted => a == 0,
                    Shape::LeaderDeaf => b == 0,
                };
                if is_hit {
                    links.set(Endpoint::Member(from), Endpoint::Member(to), link);
                }
            }
        }
        links
    }
}

impl fmt::Display for Shape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Shape::Halves => "a minority with the leader",
            Shape::Alone => "the leader alone",
            Shape::Ring => "a ring",
            Shape::LeaderMuted => "messages from the leader are lost",
            Shape::LeaderDeaf => "messages to the leader are lost",
        })
    }
}

/// The same link state between all members.
pub fn everywhere(members: usize, link: Link) -> LinkTable {
    let mut links = LinkTable::default();
    for from in 0..members {
        (0..members)
            .filter(|to| *to != from)
            .for_each(|to| links.set(Endpoint::Member(from), Endpoint::Member(to), link));
    }
    links
}

/// The same link state between the clients and one member, in both directions.
pub fn clients(member: usize, link: Link) -> LinkTable {
    let mut links = LinkTable::default();
    links.set(Endpoint::Clients, Endpoint::Member(member), link);
    links.set(Endpoint::Member(member), Endpoint::Clients, link);
    links
}
