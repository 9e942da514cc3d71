//! QoS specs: limits that an administrator names once and gives to volume types. Whose consumer is the front end gets them with the
//! connection of a volume and keeps them himself, as Nova does; the cluster keeps those of the back end (qos/back_end.rs).

pub mod back_end;

use super::listing::{Listed, Value};
use super::volume::{Volume, check_text};
use super::volume_type::{self, Specs, VolumeType};
use super::{Document, Draft, Fault, State, Time};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use uuid::Uuid;

const FRONT_END: &str = "front-end";
const BACK_END: &str = "back-end";
const BOTH: &str = "both";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QosSpecs {
    pub id: String,
    /// Unique.
    pub name: String,
    pub consumer: String,
    pub specs: Specs,
    pub created_at: Time,
    #[serde(default)]
    pub updated_at: Option<Time>,
}

impl Document for QosSpecs {
    const KIND: &'static str = "qos";
    const NAME: &'static str = "QoS spec";
    fn id(&self) -> &str {
        &self.id
    }
}

impl Listed for QosSpecs {
    const FILTERS: &'static [&'static str] = &["id", "name", "consumer"];
    const SORTS: &'static [&'static str] = &["id", "name", "consumer", "created_at", "updated_at"];
    fn value(&self, field: &str) -> Value<'_> {
        match field {
            "id" => Value::Text(&self.id),
            "name" => Value::Text(&self.name),
            "consumer" => Value::Text(&self.consumer),
            "created_at" => Value::Time(self.created_at),
            "updated_at" => self.updated_at.map_or(Value::None, Value::Time),
            _ => Value::None,
        }
    }
}

fn no_such_specs(id: &str) -> Fault {
    Fault::new(404, format!("No such QoS spec {id:.255}."))
}

pub fn find<'a>(state: &'a State, id: &str) -> Result<&'a QosSpecs, Fault> {
    state.get::<QosSpecs>(id).map(|specs| &**specs).ok_or_else(|| no_such_specs(id))
}

/// The consumer stands among the specs when clients send them.
fn merge(qos: &mut QosSpecs, mut new: Specs) -> Result<(), Fault> {
    if let Some(consumer) = new.remove("consumer") {
        let consumer = consumer.unwrap_or_default();
        if ![FRONT_END, BACK_END, BOTH].contains(&consumer.as_str()) {
            return Err(Fault::bad_request(format!(
                "Invalid qos specs: Valid consumer of QoS specs are: {FRONT_END}, {BACK_END}, {BOTH}"
            )));
        }
        qos.consumer = consumer;
    }
    for (key, value) in &new {
        if key.is_empty() {
            return Err(Fault::bad_request("Invalid qos specs: a key is empty."));
        }
        check_text(key)?;
        value.as_deref().map_or(Ok(()), check_text)?;
    }
    qos.specs.extend(new);
    check(qos)
}

/// What the cluster is to enforce, it has to be able to.
fn check(qos: &QosSpecs) -> Result<(), Fault> {
    qos.for_cluster().map(drop).map_err(|error| Fault::bad_request(format!("Invalid qos specs: {error}.")))
}

pub fn create(draft: &mut Draft<'_>, id: Uuid, name: &str, specs: &Specs) -> Result<QosSpecs, Fault> {
    let name = name.trim();
    if name.is_empty() {
        return Err(Fault::bad_request("Invalid input: the name of QoS specs must not be empty."));
    }
    check_text(name)?;
    if draft.state().all::<QosSpecs>().any(|other| other.name == name) {
        return Err(Fault::conflict(format!("QoS Specs {name} already exists.")));
    }
    let mut qos = QosSpecs {
        id: id.to_string(),
        name: name.to_owned(),
        consumer: BACK_END.to_owned(),
        specs: Specs::new(),
        created_at: draft.now(),
        updated_at: None,
    };
    let mut specs = specs.clone();
    // A null consumer asks for the default.
    specs.retain(|key, value| key != "consumer" || value.is_some());
    merge(&mut qos, specs)?;
    draft.put(&qos);
    Ok(qos)
}

pub fn set(draft: &mut Draft<'_>, id: &str, specs: &Specs) -> Result<(), Fault> {
    let mut qos = find(draft.state(), id)?.clone();
    merge(&mut qos, specs.clone())?;
    qos.updated_at = Some(draft.now());
    draft.put(&qos);
    Ok(())
}

/// All of them or none.
pub fn unset(draft: &mut Draft<'_>, id: &str, keys: &[String]) -> Result<(), Fault> {
    let mut qos = find(draft.state(), id)?.clone();
    for key in keys {
        if qos.specs.remove(key).is_none() {
            return Err(Fault::new(404, format!("QoS spec {id} has no spec with key {key:.255}.")));
        }
    }
    check(&qos)?;
    qos.updated_at = Some(draft.now());
    draft.put(&qos);
    Ok(())
}

/// `force`: also while types have them.
pub fn delete(draft: &mut Draft<'_>, id: &str, force: bool) -> Result<(), Fault> {
    find(draft.state(), id)?;
    if !force && types_of(draft.state(), id).next().is_some() {
        return Err(Fault::bad_request("Qos specs still in use."));
    }
    disassociate_all(draft, id)?;
    draft.delete::<QosSpecs>(id);
    Ok(())
}

/// Those that have them.
pub fn types_of<'a>(state: &'a State, id: &'a str) -> impl Iterator<Item = &'a VolumeType> {
    state.all::<VolumeType>().map(|t| &**t).filter(move |t| t.qos_specs_id.as_deref() == Some(id))
}

pub fn associate(draft: &mut Draft<'_>, id: &str, type_id: &str) -> Result<(), Fault> {
    find(draft.state(), id)?;
    let volume_type = draft.find::<VolumeType>(type_id)?;
    match &volume_type.qos_specs_id {
        Some(other) if other != id => Err(Fault::bad_request(format!(
            "Invalid volume type: Type {type_id} is already associated with another qos specs: {other}"
        ))),
        Some(_) => Ok(()),
        None => {
            draft.put(&VolumeType { qos_specs_id: Some(id.to_owned()), ..volume_type.clone() });
            Ok(())
        }
    }
}

pub fn disassociate(draft: &mut Draft<'_>, id: &str, type_id: &str) -> Result<(), Fault> {
    find(draft.state(), id)?;
    let volume_type = draft.find::<VolumeType>(type_id)?;
    if volume_type.qos_specs_id.as_deref() == Some(id) {
        draft.put(&VolumeType { qos_specs_id: None, ..volume_type.clone() });
    }
    Ok(())
}

pub fn disassociate_all(draft: &mut Draft<'_>, id: &str) -> Result<(), Fault> {
    find(draft.state(), id)?;
    for volume_type in types_of(draft.state(), id) {
        draft.put(&VolumeType { qos_specs_id: None, ..volume_type.clone() });
    }
    Ok(())
}

/// The QoS specs of a type that hosts enforce, if it has any.
pub fn for_hosts<'a>(state: &'a State, volume_type: &VolumeType) -> Option<&'a QosSpecs> {
    let qos = state.get::<QosSpecs>(volume_type.qos_specs_id.as_deref()?)?;
    (qos.consumer != BACK_END).then_some(&**qos)
}

/// Limits that may be said for each GiB of a volume.
const BY_SIZE: [&str; 6] =
    ["read_iops_sec", "read_bytes_sec", "write_iops_sec", "write_bytes_sec", "total_iops_sec", "total_bytes_sec"];

/// What the host that attaches a volume is to keep, as its `connection_info` says it. Null: nothing.
pub fn of_connection(state: &State, volume: &Volume) -> serde_json::Value {
    let qos = volume_type::of_volume(state, volume).and_then(|volume_type| for_hosts(state, volume_type));
    qos.map_or(serde_json::Value::Null, |qos| serde_json::json!(for_size(&qos.specs, volume.size)))
}

/// `total_iops_sec_per_gb` becomes `total_iops_sec`: at least `total_iops_sec_per_gb_min`, at most `total_iops_sec_max`.
fn for_size(specs: &Specs, gigabytes: u64) -> BTreeMap<String, serde_json::Value> {
    let mut all: BTreeMap<String, serde_json::Value> =
        specs.iter().map(|(key, value)| (key.clone(), value.clone().into())).collect();
    let number = |key: String| specs.get(&key)?.as_deref()?.trim().parse::<u64>().ok();
    for option in BY_SIZE {
        let Some(each) = number(format!("{option}_per_gb")) else { continue };
        let (least, most) = (number(format!("{option}_per_gb_min")), number(format!("{option}_max")));
        let limit = each.saturating_mul(gigabytes).max(least.unwrap_or(0)).min(most.unwrap_or(u64::MAX));
        for gone in ["_per_gb", "_per_gb_min", "_max"] {
            all.remove(&format!("{option}{gone}"));
        }
        all.insert(option.to_owned(), limit.into());
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_for_each_gigabyte_grow_with_the_volume_between_their_bounds() {
        let specs =
            [("total_iops_sec_per_gb", "10"), ("total_iops_sec_per_gb_min", "50"), ("total_iops_sec_max", "90")];
        let specs: Specs = specs.map(|(key, value)| (key.to_owned(), Some(value.to_owned()))).into();
        for (gigabytes, limit) in [(1, 50), (7, 70), (100, 90)] {
            let limits = for_size(&specs, gigabytes);
            assert_eq!(limits, BTreeMap::from([("total_iops_sec".to_owned(), limit.into())]));
        }
    }
}
