//! Pages of lists.

use crate::error::{Error, Result};
use crate::monitor::index::{Index, Indexed};
use ashlar_volume_api::core::Caller;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

const LIMIT_DEFAULT: usize = 50;
const LIMIT_MAX: usize = 200;
const SEARCH_CHARS_MAX: usize = 255;

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct Paging {
    /// Text that an item must contain, ignoring case.
    pub search: Option<String>,
    /// The number of items to skip.
    pub offset: Option<usize>,
    /// The page size, from 1 to 200. The default is 50.
    pub limit: Option<usize>,
}

#[derive(Serialize, ToSchema)]
pub struct Page<T> {
    items: Vec<T>,
    /// The number of matching items on all pages.
    total: usize,
}

impl Paging {
    pub fn search(&self) -> Result<&str> {
        match self.search.as_deref().unwrap_or_default() {
            text if text.chars().count() <= SEARCH_CHARS_MAX => Ok(text),
            _ => Err(Error::invalid(format!("A search can have at most {SEARCH_CHARS_MAX} characters."))),
        }
    }

    pub fn of_index<T: Indexed, V>(
        &self,
        index: &Index<T>,
        caller: &Caller,
        pool: Option<&str>,
        view: impl Fn(&T) -> V,
    ) -> Result<Page<V>> {
        self.of_slice(&index.search(caller, self.search()?, pool), |position: &usize| view(&index.items[*position]))
    }

    /// Pages items that have been searched already.
    pub fn of_slice<T, V>(&self, found: &[T], view: impl Fn(&T) -> V) -> Result<Page<V>> {
        let items = found.iter().skip(self.offset.unwrap_or(0)).take(limit(self.limit)?).map(view).collect();
        Ok(Page { items, total: found.len() })
    }
}

pub fn limit(requested: Option<usize>) -> Result<usize> {
    match requested.unwrap_or(LIMIT_DEFAULT) {
        limit @ 1..=LIMIT_MAX => Ok(limit),
        _ => Err(Error::invalid(format!("The limit must be from 1 to {LIMIT_MAX}."))),
    }
}
