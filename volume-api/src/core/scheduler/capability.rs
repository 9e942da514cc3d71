//! What pools can do, and the little language in which extra specs ask for it: `<is> True`, `<in> part`, `<or> a <or> b`,
//! `= == != >= <=` of numbers, `s== s!= s< s<= s> s>=` of texts; anything else is the very value.

use crate::core::listing::is_true;
use crate::core::volume_type::Specs;
use serde::Serialize;
use std::collections::BTreeMap;

pub type Capabilities = BTreeMap<&'static str, Capability>;

#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(untagged)]
pub enum Capability {
    Flag(bool),
    /// A feature that a volume need not use, so that `<is> False` matches too.
    Optional(bool),
    Number(f64),
    Text(String),
    /// Each of them.
    Texts(Vec<String>),
    /// The same, but clients see all of them.
    List(Vec<String>),
}

/// Specs with a scope other than `capabilities:` are not about pools.
pub(super) fn satisfies(capabilities: &Capabilities, specs: &Specs) -> bool {
    asked(specs).all(|(key, wanted)| has(capabilities, key, wanted.as_deref()))
}

/// Like [`satisfies`], but whatever space the pool has at the moment.
pub(super) fn suits(capabilities: &Capabilities, specs: &Specs) -> bool {
    asked(specs).all(|(key, wanted)| key.ends_with("_capacity_gb") || has(capabilities, key, wanted.as_deref()))
}

/// Whether the specs choose pools by their names.
pub(super) fn names_pools(specs: &Specs) -> bool {
    asked(specs).any(|(key, _)| ["volume_backend_name", "pool_name"].contains(&key))
}

fn has(capabilities: &Capabilities, key: &str, wanted: Option<&str>) -> bool {
    match (capabilities.get(key), wanted) {
        (Some(_), Some(wanted)) if key == PROTOCOL => {
            [Protocol::Nbd, Protocol::Iscsi, Protocol::Nvme].iter().any(|protocol| protocol.matches(wanted))
        }
        (Some(capability), Some(wanted)) => capability.matches(wanted),
        _ => false,
    }
}

/// Whether the specs ask for a flag to be true, in any spelling that the scheduler accepts.
pub fn requires(specs: &Specs, flag: &str) -> bool {
    let mut wanted = asked(specs).filter(|(key, _)| *key == flag).filter_map(|(_, wanted)| wanted.as_deref());
    wanted.any(|wanted| matches("True", wanted) && !matches("False", wanted))
}

fn asked(specs: &Specs) -> impl Iterator<Item = (&str, &Option<String>)> {
    specs.iter().filter_map(|(key, wanted)| match key.split_once(':') {
        None => Some((key.as_str(), wanted)),
        Some(("capabilities", key)) => Some((key, wanted)),
        Some(_) => None,
    })
}

const PROTOCOL: &str = "storage_protocol";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    Nbd,
    Iscsi,
    Nvme,
}

impl Protocol {
    /// The protocol that extra specs ask for. It is NVMe/TCP only if they allow no other.
    pub fn required_by(specs: &Specs) -> Option<Protocol> {
        match (Protocol::Nbd.is_allowed_by(specs), Protocol::Iscsi.is_allowed_by(specs)) {
            (true, false) => Some(Protocol::Nbd),
            (false, true) => Some(Protocol::Iscsi),
            (false, false) if Protocol::Nvme.is_allowed_by(specs) => Some(Protocol::Nvme),
            _ => None,
        }
    }

    pub fn is_allowed_by(self, specs: &Specs) -> bool {
        let mut wanted = asked(specs).filter(|(key, _)| *key == PROTOCOL).filter_map(|(_, wanted)| wanted.as_deref());
        wanted.all(|wanted| self.matches(wanted))
    }

    fn matches(self, wanted: &str) -> bool {
        match self {
            Protocol::Nbd => matches("nbd", wanted),
            // Cinder's scheduler takes both spellings.
            Protocol::Iscsi => matches("iSCSI", wanted) || matches("iscsi", wanted),
            Protocol::Nvme => ["NVMe-TCP", "NVMe-oF", "NVMeOF", "nvmeof"].iter().any(|name| matches(name, wanted)),
        }
    }
}

impl Capability {
    fn matches(&self, wanted: &str) -> bool {
        match self {
            Capability::Flag(flag) => matches(if *flag { "True" } else { "False" }, wanted),
            Capability::Optional(flag) => matches("False", wanted) || (*flag && matches("True", wanted)),
            Capability::Number(number) => matches(&number.to_string(), wanted),
            Capability::Text(text) => matches(text, wanted),
            Capability::Texts(texts) | Capability::List(texts) => texts.iter().any(|text| matches(text, wanted)),
        }
    }
}

fn matches(has: &str, wanted: &str) -> bool {
    let mut words = wanted.split_whitespace();
    let operator = words.next().unwrap_or_default();
    if operator == "<or>" {
        // Every other word is an `<or>` again.
        return words.step_by(2).any(|word| word == has);
    }
    let Some(compare) = comparison(operator) else { return has == wanted };
    words.next().is_some_and(|word| compare(has, word))
}

type Comparison = fn(&str, &str) -> bool;

fn comparison(operator: &str) -> Option<Comparison> {
    Some(match operator {
        "<is>" => |has, word| is_true(has) == is_true(word),
        "<in>" => |has, word| has.contains(word),
        // A capability is enough if there is more of it.
        "=" | ">=" => |has, word| numbers(has, word).is_some_and(|(has, word)| has >= word),
        "<=" => |has, word| numbers(has, word).is_some_and(|(has, word)| has <= word),
        "==" => |has, word| numbers(has, word).is_some_and(|(has, word)| has == word),
        "!=" => |has, word| numbers(has, word).is_some_and(|(has, word)| has != word),
        "s==" => |has, word| has == word,
        "s!=" => |has, word| has != word,
        "s<" => |has, word| has < word,
        "s<=" => |has, word| has <= word,
        "s>" => |has, word| has > word,
        "s>=" => |has, word| has >= word,
        _ => return None,
    })
}

fn numbers(has: &str, word: &str) -> Option<(f64, f64)> {
    Some((has.parse().ok()?, word.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extra_specs_ask_in_the_words_that_cinder_knows() {
        for (has, wanted, is_met) in [
            ("True", "<is> true", true),
            ("False", "<is> True", false),
            ("nbd", "nbd", true),
            ("nbd", "<or> iSCSI <or> nbd", true),
            ("nbd", "<or> iSCSI <or> FC", false),
            ("two words", "two words", true),
            ("9", ">= 10", false),
            ("10", "= 9", true),
            ("10", "== 10.0", true),
            ("10", "!= x", false),
            ("9", "s> 10", true),
            ("Ashlar", "<in> shla", true),
            ("Ashlar", "<in>", false),
        ] {
            assert_eq!(matches(has, wanted), is_met, "{has} {wanted}");
        }
    }
}
