//! A session's links to OSDs, which run either in its own task or on helper runtimes.

use crate::shell::link::{Link, LinkChange};
use crate::shell::relay::{Relay, Relayed};
use ashlar_types::OsdId;
use ashlar_wire::Message;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::task::Context;
use tokio::runtime::Handle;

pub(super) enum Links {
    Direct(BTreeMap<OsdId, Link>),
    Relayed { runtimes: Vec<Handle>, relays: BTreeMap<OsdId, Relay> },
}

impl Links {
    pub(super) fn osds(&self) -> Vec<OsdId> {
        match self {
            Links::Direct(links) => links.keys().copied().collect(),
            Links::Relayed { relays, .. } => relays.keys().copied().collect(),
        }
    }

    pub(super) fn clear(&mut self) {
        match self {
            Links::Direct(links) => links.clear(),
            Links::Relayed { relays, .. } => relays.clear(),
        }
    }

    pub(super) fn remove(&mut self, osd: OsdId) {
        match self {
            Links::Direct(links) => drop(links.remove(&osd)),
            Links::Relayed { relays, .. } => drop(relays.remove(&osd)),
        }
    }

    /// Queues a message for the next [`Links::flush`], or drops it if the OSD has no link.
    #[inline]
    pub(super) fn send(&mut self, osd: OsdId, message: Message) {
        match self {
            Links::Direct(links) => {
                if let Some(link) = links.get_mut(&osd) {
                    link.send(message);
                }
            }
            Links::Relayed { relays, .. } => {
                if let Some(relay) = relays.get_mut(&osd) {
                    relay.send(message);
                }
            }
        }
    }

    #[inline]
    pub(super) fn flush(&mut self) {
        match self {
            Links::Direct(links) => links.values_mut().for_each(Link::flush),
            Links::Relayed { relays, .. } => relays.values_mut().for_each(Relay::flush),
        }
    }

    /// Finds the next direct link that has received messages, has been established or has failed. Relays report
    /// through the engine's queue instead.
    #[inline]
    pub(super) fn next_ready(
        &mut self,
        cx: &Context<'_>,
        after: Bound<OsdId>,
        inbox: &mut Vec<Message>,
    ) -> Option<(OsdId, Option<LinkChange>)> {
        let Links::Direct(links) = self else { return None };
        links.range_mut((after, Bound::Unbounded)).find_map(|(osd, link)| {
            let change = link.poll(cx, inbox);
            (change.is_some() || !inbox.is_empty()).then_some((*osd, change))
        })
    }

    /// Whether the relay that has sent this is still the link to its OSD.
    pub(super) fn is_source_of(&self, relayed: &Relayed) -> bool {
        let Links::Relayed { relays, .. } = self else { return false };
        relays.get(&relayed.osd).is_some_and(|relay| relay.is_source_of(relayed))
    }
}
