//! An immutable list that can be searched and paged, and that shows tenants only their project's items.

use super::trigrams::Trigrams;
use ashlar_types::parse_labels;
use ashlar_volume_api::core::Caller;
use quick_cache::sync::Cache;
use std::collections::HashMap;
use std::sync::Arc;

const SEARCHES_CACHED: usize = 64;

pub trait Indexed {
    fn project(&self) -> Option<&str>;
    /// Returns the texts that a search looks at.
    fn keywords(&self) -> Vec<&str>;

    /// Returns more such text, which tenants must not be able to probe.
    fn private_keywords(&self) -> String {
        String::new()
    }

    fn pool(&self) -> Option<&str> {
        None
    }

    fn is_visible_to(&self, caller: &Caller) -> bool {
        caller.sees(self.project().unwrap_or_default())
    }
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct Search {
    project: Option<String>,
    pool: Option<String>,
    text: String,
}

pub struct Index<T> {
    pub items: Vec<T>,
    /// Each item's keywords in lower case, and the length of their public part.
    keywords: Vec<(String, usize)>,
    trigrams: Trigrams,
    /// The positions of each project's items, and under `None` of all items.
    scopes: HashMap<Option<String>, Arc<Vec<usize>>>,
    /// An open page repeats its search with every refresh and every turn of the page.
    searches: Cache<Search, Arc<Vec<usize>>>,
}

impl<T: Indexed> Index<T> {
    pub fn new(items: Vec<T>) -> Index<T> {
        let mut scopes = HashMap::from([(None, Arc::new((0..items.len()).collect::<Vec<_>>()))]);
        let mut keywords = Vec::with_capacity(items.len());
        for (position, item) in items.iter().enumerate() {
            if let Some(project) = item.project() {
                Arc::make_mut(scopes.entry(Some(project.to_owned())).or_default()).push(position);
            }
            let public = item.keywords().join("\n").to_lowercase();
            keywords.push((format!("{public}\n{}", item.private_keywords().to_lowercase()), public.len()));
        }
        let trigrams = Trigrams::new(keywords.iter().map(|(text, _)| text.as_str()));
        Index { items, keywords, trigrams, scopes, searches: Cache::new(SEARCHES_CACHED) }
    }

    /// Returns the positions of the caller's items that contain `text`, or each label of a list such as `a=b,c=d`,
    /// ignoring case.
    pub fn search(&self, caller: &Caller, text: &str, pool: Option<&str>) -> Arc<Vec<usize>> {
        let project = (!caller.sees_all()).then(|| caller.project_id.clone());
        let scope = self.scopes.get(&project).cloned().unwrap_or_default();
        if text.is_empty() && pool.is_none() {
            return scope;
        }
        let search = Search { project, pool: pool.map(str::to_owned), text: text.to_lowercase() };
        if let Some(found) = self.searches.get(&search) {
            return found;
        }
        let terms = terms(&search.text);
        let matches = |position: &usize| {
            let (keywords, public) = &self.keywords[*position];
            let keywords = match search.project.as_deref() {
                None => keywords.as_str(),
                own if self.items[*position].project() == own => &keywords[..*public],
                _ => return false,
            };
            terms.iter().all(|term| keywords.contains(term.as_str()))
                && (pool.is_none() || self.items[*position].pool() == pool)
        };
        let candidates = self.trigrams.candidates(&terms[0]).map_or(scope, Arc::new);
        let found = Arc::new(candidates.iter().copied().filter(matches).collect::<Vec<_>>());
        self.searches.insert(search, found.clone());
        found
    }
}

/// Returns at least one text.
fn terms(text: &str) -> Vec<String> {
    let pairs: Option<Vec<String>> =
        parse_labels(text).into_iter().map(|label| Some(format!("{}={}", label.key, label.value?))).collect();
    pairs.filter(|pairs| pairs.len() > 1).unwrap_or_else(|| vec![text.to_owned()])
}
