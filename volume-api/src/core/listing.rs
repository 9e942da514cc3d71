//! Lists as clients ask for them: filters, order, pages. The same rules for every kind of document; which fields it has, it says itself.
//! Filters compare for equality; `created_at` and `updated_at` also take `gt:`, `gte:`, `lt:`, `lte:`, `eq:`, `neq:` (from 3.60), and `NAME~` looks for
//! a part (from 3.31). What no list knows: dropped for who is no administrator below 3.31, refused from then on; an administrator gets
//! an empty list. So does Cinder.

use super::{Caller, Fault, Microversion, Time};
use std::cmp::Ordering;
use std::sync::Arc;

/// Most entries of a page, and as many as without a `limit`.
pub const PAGE_MAX: usize = 1000;

/// The query of a request, in its order, decoded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Query(pub Vec<(String, String)>);

impl Query {
    /// The last one counts.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().rev().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// `1`, `true`, `yes`, `on` in any case; what isn't there is false.
    pub fn flag(&self, name: &str) -> bool {
        self.get(name).is_some_and(is_true)
    }

    pub fn without(&self, names: &[&str]) -> Query {
        Query(self.0.iter().filter(|(key, _)| !names.contains(&key.as_str())).cloned().collect())
    }
}

/// Reads a boolean as oslo's strutils do.
pub fn parse_flag(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "1" | "t" | "true" | "on" | "y" | "yes" => Some(true),
        "0" | "f" | "false" | "off" | "n" | "no" => Some(false),
        _ => None,
    }
}

pub fn is_true(text: &str) -> bool {
    parse_flag(text.trim()) == Some(true)
}

/// What a document has in a field.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Value<'a> {
    None,
    Flag(bool),
    Number(i64),
    Time(Time),
    Text(&'a str),
    /// Filtered by `{'key': 'value'}`: it has all that is asked for.
    Map(&'a std::collections::BTreeMap<String, String>),
}

impl<'a> From<Option<&'a str>> for Value<'a> {
    fn from(text: Option<&'a str>) -> Value<'a> {
        text.map_or(Value::None, Value::Text)
    }
}

/// A document that is listed.
pub trait Listed {
    /// By which fields it is filtered.
    const FILTERS: &'static [&'static str];
    /// By which else, for who sees all.
    const ADMIN_FILTERS: &'static [&'static str] = &[];
    /// By which it is sorted.
    const SORTS: &'static [&'static str];
    /// Of those lists; anything else is `Value::None`.
    fn value(&self, field: &str) -> Value<'_>;

    /// The marker of a page. A kind without the field `id` must override this.
    fn id(&self) -> &str {
        let Value::Text(id) = self.value("id") else { unreachable!("a listed document has an id") };
        id
    }
}

#[derive(Debug)]
pub struct Page<T> {
    pub rows: Vec<Arc<T>>,
    /// There may be more: the answer names the next page.
    pub is_full: bool,
    /// Of all pages.
    pub total: usize,
}

/// What is neither filter nor order, in any list.
const OTHERS: &[&str] = &[
    "limit",
    "marker",
    "offset",
    "sort",
    "sort_key",
    "sort_dir",
    "all_tenants",
    "all_projects",
    "with_count",
    "usage",
    "project_id",
    "fields",
    "is_public",
];

/// The page of `rows` that a request asks for. `rows` are those that the caller may see.
pub fn page<T: Listed>(
    rows: impl Iterator<Item = Arc<T>>,
    query: &Query,
    caller: &Caller,
    version: Microversion,
) -> Result<Page<T>, Fault> {
    let limit = number(query, "limit")?.map_or(PAGE_MAX, |limit| limit.min(PAGE_MAX));
    let offset = number(query, "offset")?.unwrap_or(0);
    let order = order::<T>(query)?;
    let Some(filters) = filters::<T>(query, caller, version)? else {
        return Ok(Page { rows: Vec::new(), is_full: false, total: 0 });
    };
    let mut rows: Vec<Arc<T>> = rows.filter(|row| filters.iter().all(|filter| filter.takes(&**row))).collect();
    rows.sort_by(|a, b| compare(&**a, &**b, &order));
    let total = rows.len();
    let begin = match query.get("marker") {
        None => 0,
        Some(marker) => 1 + rows.iter().position(|row| row.id() == marker).ok_or_else(|| unknown_marker(marker))?,
    };
    let rows: Vec<Arc<T>> = rows.into_iter().skip(begin.saturating_add(offset)).take(limit).collect();
    let is_full = limit > 0 && rows.len() == limit;
    Ok(Page { rows, is_full, total })
}

fn unknown_marker(marker: &str) -> Fault {
    Fault::new(404, format!("Marker {marker:.255} could not be found."))
}

fn number(query: &Query, name: &str) -> Result<Option<usize>, Fault> {
    let Some(text) = query.get(name) else { return Ok(None) };
    let wrong = || Fault::bad_request(format!("{name} param must be an integer that is not negative"));
    let value: i32 = text.trim().parse().map_err(|_| wrong())?;
    usize::try_from(value).map(Some).map_err(|_| wrong())
}

/// Fields and whether each rises.
type Order = Vec<(String, bool)>;

fn order<T: Listed>(query: &Query) -> Result<Order, Fault> {
    let direction = |text: &str| match text.trim() {
        "asc" => Ok(true),
        "desc" | "" => Ok(false),
        other => Err(Fault::bad_request(format!("Unknown sort direction {other:.100}, must be one of: asc, desc."))),
    };
    let mut order = Order::new();
    if let Some(sort) = query.get("sort") {
        if query.get("sort_key").is_some() || query.get("sort_dir").is_some() {
            return Err(Fault::bad_request(
                "The \"sort_key\" and \"sort_dir\" parameters are deprecated and cannot be used with the \"sort\" parameter.",
            ));
        }
        for part in sort.split(',').map(str::trim).filter(|part| !part.is_empty()) {
            let (field, rises) = part.split_once(':').unwrap_or((part, "desc"));
            order.push((field.trim().to_owned(), direction(rises)?));
        }
    } else {
        let keys = query.get("sort_key").unwrap_or("created_at");
        let directions: Vec<&str> = query.get("sort_dir").unwrap_or("desc").split(',').collect();
        for (at, field) in keys.split(',').enumerate() {
            order.push((field.trim().to_owned(), direction(directions.get(at).unwrap_or(&"desc"))?));
        }
    }
    match order.iter().find(|(field, _)| !T::SORTS.contains(&field.as_str())) {
        Some((field, _)) => Err(Fault::bad_request(format!("Invalid sort key: {field:.100}"))),
        None => Ok(order),
    }
}

fn compare<T: Listed>(a: &T, b: &T, order: &Order) -> Ordering {
    let by_field = order.iter().map(|(field, rises)| {
        let ordering = a.value(field).cmp(&b.value(field));
        if *rises { ordering } else { ordering.reverse() }
    });
    // Ids settle what is equal, so that pages never overlap.
    let last = order.last().is_some_and(|(_, rises)| *rises);
    let ids = if last { a.id().cmp(b.id()) } else { b.id().cmp(a.id()) };
    by_field.fold(Ordering::Equal, Ordering::then).then(ids)
}

enum Test {
    Equals(Vec<String>),
    Contains(String),
    Times(Vec<(String, Time)>),
    Pairs(Vec<(String, String)>),
}

struct Filter {
    field: String,
    test: Test,
}

/// `None`: nothing can match.
fn filters<T: Listed>(query: &Query, caller: &Caller, version: Microversion) -> Result<Option<Vec<Filter>>, Fault> {
    let mut filters = Vec::new();
    let mut unknown = Vec::new();
    for (key, text) in
        query.0.iter().filter(|(key, _)| !OTHERS.contains(&key.as_str()) || T::FILTERS.contains(&key.as_str()))
    {
        let (field, is_part) = key.strip_suffix('~').map_or((key.as_str(), false), |field| (field, true));
        let is_known = T::FILTERS.contains(&field) || (caller.sees_all() && T::ADMIN_FILTERS.contains(&field));
        if !is_known || (is_part && version < Microversion(31)) {
            unknown.push(key.as_str());
            continue;
        }
        let test = match field {
            _ if is_part => Test::Contains(text.to_lowercase()),
            "created_at" | "updated_at" if version >= Microversion(60) => Test::Times(times(text)?),
            "metadata" | "glance_metadata" | "group_spec" => Test::Pairs(pairs(text)?),
            // Cinder's database ignores case, and Horizon relies on that. These words are all lower or all upper case.
            "status" | "resource_type" | "message_level" => {
                Test::Equals(vec![text.to_ascii_lowercase(), text.to_ascii_uppercase()])
            }
            _ => Test::Equals(vec![text.clone()]),
        };
        filters.push(Filter { field: field.to_owned(), test });
    }
    match unknown.is_empty() {
        true => Ok(Some(filters)),
        false if caller.sees_all() => Ok(None),
        false if version < Microversion(31) => Ok(Some(filters)),
        false => {
            let names: Vec<String> = unknown.iter().map(|name| format!("{name:.100}")).collect();
            Err(Fault::bad_request(format!("Invalid filters {} are found in query options.", names.join(","))))
        }
    }
}

impl Filter {
    fn takes<T: Listed>(&self, row: &T) -> bool {
        let value = row.value(&self.field);
        match (&self.test, value) {
            (Test::Equals(texts), value) => texts.iter().any(|text| equals(&value, text)),
            (Test::Contains(part), Value::Text(text)) => text.to_lowercase().contains(part),
            (Test::Times(bounds), Value::Time(time)) => bounds.iter().all(|(op, bound)| within(time, op, *bound)),
            (Test::Pairs(pairs), Value::Map(map)) => pairs.iter().all(|(key, value)| map.get(key) == Some(value)),
            _ => false,
        }
    }
}

fn equals(value: &Value<'_>, text: &str) -> bool {
    match value {
        Value::None => matches!(text, "None" | "null" | ""),
        Value::Flag(flag) => parse_flag(text) == Some(*flag),
        Value::Number(number) => text.trim().parse() == Ok(*number),
        Value::Time(time) => parse_time(text) == Some(*time),
        Value::Text(own) => *own == text,
        Value::Map(_) => false,
    }
}

fn within(time: Time, op: &str, bound: Time) -> bool {
    match op {
        "gt" => time > bound,
        "gte" => time >= bound,
        "lt" => time < bound,
        "lte" => time <= bound,
        "neq" => time != bound,
        _ => time == bound,
    }
}

/// `gt:2026-01-01T00:00:00,lt:...`
fn times(text: &str) -> Result<Vec<(String, Time)>, Fault> {
    let part = |part: &str| {
        let (op, time) = match part.split_once(':') {
            Some((op @ ("gt" | "gte" | "lt" | "lte" | "eq" | "neq"), time)) => (op, time),
            _ => ("eq", part),
        };
        let time =
            parse_time(time).ok_or_else(|| Fault::bad_request(format!("Invalid time {part:.100} in a filter.")))?;
        Ok((op.to_owned(), time))
    };
    text.split(',').map(str::trim).map(part).collect()
}

fn parse_time(text: &str) -> Option<Time> {
    if let Ok(time) = text.parse::<jiff::Timestamp>() {
        return Some(Time(time.as_microsecond()));
    }
    let civil: jiff::civil::DateTime = text.parse().ok()?;
    Some(Time(civil.to_zoned_datetime(jiff::tz::TimeZone::UTC).ok()?.timestamp().as_microsecond()))
}

/// `{'key': 'value'}`, as Python writes a dict; also JSON.
pub fn pairs(text: &str) -> Result<Vec<(String, String)>, Fault> {
    let wrong = || Fault::bad_request(format!("{text:.100} is not a set of keys and values."));
    let inner = text.trim().strip_prefix('{').and_then(|t| t.strip_suffix('}')).ok_or_else(wrong)?;
    let mut words = Vec::new();
    let mut rest = inner.trim_start();
    while !rest.is_empty() {
        let rest_unprefixed = rest.strip_prefix('u').filter(|r| r.starts_with(['\'', '"'])).unwrap_or(rest);
        let quote = rest_unprefixed.chars().next().filter(|c| matches!(c, '\'' | '"')).ok_or_else(wrong)?;
        let (word, after) = rest_unprefixed[1..].split_once(quote).ok_or_else(wrong)?;
        let separator = if words.len() % 2 == 0 { ':' } else { ',' };
        words.push(word.to_owned());
        let after = after.trim_start();
        rest = match after.strip_prefix(separator) {
            Some(after) => after.trim_start(),
            None if after.is_empty() => after,
            None => return Err(wrong()),
        };
    }
    if words.len() % 2 != 0 {
        return Err(wrong());
    }
    Ok(words.chunks(2).map(|pair| (pair[0].clone(), pair[1].clone())).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Row {
        id: &'static str,
        size: i64,
        name: &'static str,
    }

    impl Listed for Row {
        const FILTERS: &'static [&'static str] = &["name", "size"];
        const SORTS: &'static [&'static str] = &["size", "created_at"];
        fn id(&self) -> &str {
            self.id
        }
        fn value(&self, field: &str) -> Value<'_> {
            match field {
                "size" => Value::Number(self.size),
                "name" => Value::Text(self.name),
                _ => Value::None,
            }
        }
    }

    fn list(query: &[(&str, &str)], roles: &[&str], version: u16) -> Result<Vec<&'static str>, Fault> {
        let rows = [("a", 3, "one"), ("b", 1, "two"), ("c", 2, "oneself"), ("d", 2, "four")];
        let rows = rows.map(|(id, size, name)| Arc::new(Row { id, size, name }));
        let query = Query(query.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect());
        let caller = Caller { roles: roles.iter().map(|r| (*r).to_owned()).collect(), ..Caller::default() };
        let page = page(rows.into_iter(), &query, &caller, Microversion(version))?;
        Ok(page.rows.iter().map(|row| row.id).collect())
    }

    #[test]
    fn pages_follow_their_marker_and_never_overlap() {
        let sort = ("sort", "size:asc");
        assert_eq!(list(&[sort], &[], 0), Ok(vec!["b", "c", "d", "a"]));
        assert_eq!(list(&[sort, ("limit", "2")], &[], 0), Ok(vec!["b", "c"]));
        assert_eq!(list(&[sort, ("limit", "2"), ("marker", "c")], &[], 0), Ok(vec!["d", "a"]));
        assert_eq!(list(&[("limit", "0")], &[], 0), Ok(vec![]));
        assert_eq!(list(&[("marker", "x")], &[], 0).expect_err("unknown").code, 404);
        for wrong in ["-1", "x", ""] {
            assert_eq!(list(&[("limit", wrong)], &[], 0).expect_err("no number").code, 400);
        }
    }

    #[test]
    fn filters_match_whole_or_from_3_31_in_part() {
        assert_eq!(list(&[("name", "one")], &[], 0), Ok(vec!["a"]));
        assert_eq!(list(&[("name~", "one"), ("sort", "size:asc")], &[], 31), Ok(vec!["c", "a"]));
    }

    #[test]
    fn unknown_filters_are_dropped_refused_or_match_nothing() {
        assert_eq!(list(&[("colour", "red")], &["member"], 0).map(|rows| rows.len()), Ok(4));
        assert_eq!(list(&[("colour", "red")], &["member"], 31).expect_err("refused").code, 400);
        assert_eq!(list(&[("colour", "red")], &["admin"], 31), Ok(vec![]));
    }

    #[test]
    fn python_dicts_are_read() {
        let pair = |k: &str, v: &str| (k.to_owned(), v.to_owned());
        assert_eq!(pairs("{'a': 'b', \"c\": 'd'}"), Ok(vec![pair("a", "b"), pair("c", "d")]));
        assert_eq!(pairs("{}"), Ok(vec![]));
        for wrong in ["", "{", "{'a'}", "{'a': b}", "{'a': 'b' 'c'}", "[]"] {
            assert_eq!(pairs(wrong).expect_err(wrong).code, 400);
        }
    }
}
