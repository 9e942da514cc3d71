//! What the parts of requests wait for, read off the state when somebody asks.

use super::Router;
use crate::core::link::LinkState;
use crate::core::part::Part;
use ashlar_types::monitoring::Stall;
use ashlar_types::{PgId, Wait};

impl Router {
    /// With the keys of their requests, oldest part first.
    pub(in crate::core) fn waits(&self) -> impl Iterator<Item = (u64, Wait)> {
        let restart = if self.stacks.is_wanted() { Wait::Metadata } else { Wait::Queue };
        let numbered = self.window.iter().map(|(_, part)| (part.request, self.wait_of(part)));
        numbered.chain(self.restarts.iter().map(move |part| (part.request, restart)))
    }

    /// Describes the oldest part, which has waited for so many seconds.
    pub(in crate::core) fn stall(&self, seconds: u64) -> Stall {
        let Some((_, part)) = self.window.iter().next().filter(|(_, part)| !part.needs_base) else {
            return Stall { seconds, pg: None, osd: None };
        };
        let primary = self.configs.get(&part.lane.pg).and_then(|config| config.primary);
        let pg = PgId { pool: self.grant.pool, index: part.lane.pg };
        Stall { seconds, pg: Some(pg), osd: part.sent.map(|sent| sent.osd).or(primary) }
    }

    fn wait_of(&self, part: &Part) -> Wait {
        let primary = self.configs.get(&part.lane.pg).and_then(|config| config.primary);
        let is_linked = |osd| self.links.get(&osd).is_some_and(|link| link.state == LinkState::Up);
        match (part.sent, primary) {
            _ if part.needs_base => Wait::Base,
            (Some(sent), _) => Wait::Osd(sent.osd),
            (None, Some(osd)) if !is_linked(osd) => Wait::Connection(osd),
            (None, _) => Wait::Pg(PgId { pool: self.grant.pool, index: part.lane.pg }),
        }
    }
}
