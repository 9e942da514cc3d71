//! The asynchronous events of one controller. An event is reported once, and then masked until its log page is read.

use super::spec::log;
use std::collections::BTreeSet;

/// An event, by the log page that describes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Event {
    NamespaceChanged = log::CHANGED_NAMESPACES,
    AnaChanged = log::ANA,
    DiscoveryChanged = log::DISCOVERY,
    Reservation = log::RESERVATION_NOTIFICATION,
}

impl Event {
    /// Its bit in OAES and in the Asynchronous Event Configuration. Reservation events have their own mask.
    pub const fn bit(self) -> u32 {
        match self {
            Event::NamespaceChanged => 1 << 8,
            Event::AnaChanged => 1 << 11,
            Event::DiscoveryChanged => 1 << 31,
            Event::Reservation => 0,
        }
    }

    /// The result of the request that reports it.
    pub fn result(self) -> u64 {
        let (kind, information) = match self {
            Event::NamespaceChanged => (2, 0x00),
            Event::AnaChanged => (2, 0x03),
            Event::DiscoveryChanged => (2, 0xf0),
            Event::Reservation => (6, 0x00),
        };
        u32::from_le_bytes([kind, information, self as u8, 0]).into()
    }
}

#[derive(Debug, Default)]
pub struct Events {
    pub configuration: u32,
    pending: BTreeSet<Event>,
    masked: BTreeSet<Event>,
}

impl Events {
    pub fn is_enabled(&self, event: Event) -> bool {
        self.configuration & event.bit() == event.bit()
    }

    pub fn raise(&mut self, event: Event) {
        self.pending.insert(event);
    }

    pub fn take(&mut self) -> Option<Event> {
        let event = *self.pending.difference(&self.masked).find(|event| self.is_enabled(**event))?;
        self.pending.remove(&event);
        self.masked.insert(event);
        Some(event)
    }

    pub fn on_log_read(&mut self, page: u8) {
        self.pending.retain(|event| *event as u8 != page);
        self.masked.retain(|event| *event as u8 != page);
    }
}
