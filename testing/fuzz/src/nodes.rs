//! The messages between nodes: the datagrams about reachability, and the Ethernet frames of load balancers.

#[rustfmt::skip]
#[path = "../../../node-agent/network/src/load_balancer/election.rs"]
mod election;
#[path = "../../../node-agent/network/src/load_balancer/frames.rs"]
mod frames;
#[path = "../../../node-agent/network/src/reachability/message.rs"]
mod message;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PodId([u8; 8]);
pub(crate) type ReadinessOverrides = std::collections::BTreeMap<PodId, bool>;

use std::net::IpAddr;

use election::{Claim, Heartbeat, Preference};
use frames::{BROADCAST, Mac, Neighbour};
use message::{Message, Tokens};

use crate::input::Parser;

const MAC: Mac = [2, 0, 0, 0, 0, 1];

pub(crate) const MESSAGES: Parser = Parser {
    check: message_comes_back,
    seeds: || {
        let pods = ReadinessOverrides::from([(PodId([1; 8]), true), (PodId([2; 8]), false)]);
        let hint = Message::Hint([10, 0, 0, 1].into());
        let all = [hint, Message::Request([3; 24]), Message::Report([3; 24], pods), Message::TunnelTest(true)];
        all.iter().map(Message::write).collect()
    },
};

pub(crate) const FRAMES: Parser = Parser {
    check: frame_comes_back,
    seeds: || {
        let of_family = |address: IpAddr| {
            let claims = vec![Claim { address, preference: Preference::Full, epoch: 7 }; 2];
            let mut all = frames::heartbeat(BROADCAST, &Heartbeat { node: "w1".to_owned(), mac: MAC, address, claims });
            all.extend(frames::request((MAC, address), BROADCAST, address));
            all.push(linux::announce::announcement(MAC, address));
            all
        };
        [of_family([10, 0, 0, 1].into()), of_family([0xfd; 16].into())].concat()
    },
};

fn message_comes_back(input: &[u8]) -> Option<()> {
    let message = Message::read(input)?;
    let written = message.write();
    assert!(written.len() <= input.len().min(1232), "it is no longer than what came, and fits any MTU");
    if let Message::Report(token, _) = &message {
        assert_eq!(Tokens::new(&[7; 32]).check([10, 0, 0, 1].into(), token), None, "a token was made without the key");
    }
    assert_eq!(Message::read(&written), Some(message));
    Some(())
}

fn frame_comes_back(input: &[u8]) -> Option<()> {
    if let Some(heartbeat) = frames::parse_heartbeat(input) {
        let mut claims = Vec::new();
        for frame in frames::heartbeat(BROADCAST, &heartbeat) {
            let part = frames::parse_heartbeat(&frame).expect("our own frame");
            assert!(frame.len() <= 1514);
            assert_eq!((&part.node, part.mac, part.address), (&heartbeat.node, heartbeat.mac, heartbeat.address));
            claims.extend(part.claims);
        }
        assert_eq!(claims, heartbeat.claims);
        assert_eq!(frames::parse_neighbour(input), None);
        return Some(());
    }
    let neighbour = frames::parse_neighbour(input)?;
    if let Some(address) = neighbour.asks_for {
        let reply = frames::reply(MAC, address, &neighbour).expect("a frame has one family");
        let statement = Neighbour { mac: MAC, address, asks_for: None };
        assert_eq!(frames::parse_neighbour(&reply), Some(statement), "a reply asks for no reply");
    }
    Some(())
}
