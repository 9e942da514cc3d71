//! Lists as all resources answer them: a page, the way to the next one, and from 3.45 on how many there are.

use super::Call;
use crate::core::listing::{self, Listed, Page, Query};
use crate::core::{Document, Fault, Microversion, State};
use serde_json::Value;
use std::sync::Arc;

impl Call {
    /// The documents of the project that the request lists, or of all projects.
    pub fn listed<T: Document>(&self, state: &State) -> Vec<Arc<T>> {
        match self.listed_project() {
            Some(project) => state.of_project::<T>(project).cloned().collect(),
            None => state.all::<T>().cloned().collect(),
        }
    }

    /// Of what the caller may see.
    pub fn page<T: Document + Listed>(&self, state: &State) -> Result<Page<T>, Fault> {
        self.page_of(self.listed(state), &self.query)
    }

    /// For a list that selects its rows itself, or takes only a part of the query as filters.
    pub fn page_of<T: Listed>(&self, rows: Vec<Arc<T>>, query: &Query) -> Result<Page<T>, Fault> {
        listing::page(rows.into_iter(), query, &self.caller, self.version)
    }

    pub fn next<T: Listed>(&self, page: &Page<T>) -> Option<Value> {
        page.rows.last().filter(|_| page.is_full).map(|last| self.links.next(&self.query, last.id()))
    }

    pub fn count<T>(&self, page: &Page<T>) -> Option<usize> {
        (self.version >= Microversion(45) && self.query.flag("with_count")).then_some(page.total)
    }
}
