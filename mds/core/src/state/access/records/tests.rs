//! Random changes against a history that forgets nothing, read by several readers page by page, with a replica that is restored from bytes now and
//! then. Few deletions are remembered, so readers and conditions often come too late.

use super::*;
use proptest::prelude::*;

const REMEMBERED: usize = 4;

/// All that ever changed: the value of a key, or that it went.
#[derive(Debug, Default)]
struct History(Vec<(Revision, RecordKey, Option<Vec<u8>>)>);

impl History {
    fn now(&self) -> BTreeMap<RecordKey, (Revision, Vec<u8>)> {
        let mut now = BTreeMap::new();
        for (revision, key, value) in &self.0 {
            match value {
                Some(value) => drop(now.insert(key.clone(), (*revision, value.clone()))),
                None => drop(now.remove(key)),
            }
        }
        now
    }

    fn has_changed(&self, prefix: &str, since: Revision) -> bool {
        self.0.iter().any(|(revision, key, _)| *revision > since && key.as_str().starts_with(prefix))
    }

    /// Whether so many deletions came later that one may be forgotten.
    fn is_long_ago(&self, since: Revision) -> bool {
        self.0.iter().filter(|(revision, _, value)| *revision > since && value.is_none()).count() > REMEMBERED
    }
}

#[derive(Debug, Default)]
struct Reader {
    revision: Revision,
    whole_at: Revision,
    has: BTreeMap<RecordKey, (Revision, Vec<u8>)>,
}

impl Reader {
    /// Takes one answer in. Gives whether there is more.
    fn read(&mut self, records: &Records, history: &History, now: Revision) -> bool {
        let delta = records.since(self.revision, self.whole_at, now);
        if delta.whole {
            let is_new = self.revision == Revision(0);
            assert!(is_new || history.is_long_ago(self.revision.max(self.whole_at)), "who is known is not sent back");
            self.has.clear();
        }
        assert!(delta.records.is_sorted_by_key(|record| record.revision), "in the order of the changes");
        for Record { key, revision, value } in delta.records {
            assert!(revision > self.revision || delta.whole, "nothing is told twice");
            self.has.insert(key, (revision, value.to_vec()));
        }
        delta.gone.iter().for_each(|key| drop(self.has.remove(key)));
        (self.revision, self.whole_at) = (delta.revision, delta.whole_at);
        if !delta.more {
            assert_eq!(self.has, history.now(), "who has read all has all");
        }
        delta.more
    }
}

fn key(number: u64) -> RecordKey {
    RecordKey::new(["a", "a/1", "a/2", "b", "b/1", "c"][number as usize % 6]).expect("a good key")
}

/// Of one change: which keys it puts, with values of some length, and which it deletes.
type Step = (Vec<(u64, usize)>, Vec<u64>, u64);

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let length = prop_oneof![0..9usize, Just(200 << 10)];
    let put = proptest::collection::vec((0..6u64, length), 0..4);
    proptest::collection::vec((put, proptest::collection::vec(0..6u64, 0..3), any::<u64>()), 1..60)
}

proptest! {
    #[test]
    fn readers_conditions_and_replicas_agree_with_the_whole_history(steps in steps()) {
        let (mut records, mut replica) = (Records::default(), Records::default());
        let mut history = History::default();
        let mut readers: [Reader; 3] = Default::default();
        // Revisions of the log that change no record lie between.
        for (revision, (put, delete, dice)) in (2..).step_by(2).map(Revision).zip(steps) {
            let now = history.now();
            for (number, length) in put {
                let value = vec![number as u8; length];
                [&mut records, &mut replica].into_iter().for_each(|r| r.put(revision, key(number), value.clone()));
                history.0.push((revision, key(number), Some(value)));
            }
            // One change names no key twice.
            let is_put = |key: &RecordKey| history.0.iter().any(|(at, k, _)| *at == revision && k == key);
            let gone: BTreeSet<RecordKey> = delete.into_iter().map(key).filter(|key| !is_put(key)).collect();
            for key in gone {
                [&mut records, &mut replica].into_iter().for_each(|r| r.delete(revision, key.clone()));
                if now.contains_key(&key) {
                    history.0.push((revision, key, None));
                }
            }
            [&mut records, &mut replica].into_iter().for_each(|r| r.forget_deletions(REMEMBERED));
            prop_assert!(records.is_consistent());

            let (since, of) = (Revision(dice % (revision.0 + 1)), key(dice >> 8));
            let at = history.now().get(&of).map_or(Revision(0), |(at, _)| *at);
            let is_at = |at| records.holds(&Condition::At { key: of.clone(), revision: Revision(at) }, revision);
            prop_assert!(is_at(at.0) && !is_at(at.0 + 1));
            let is_lost = records.is_lost(&Condition::At { key: of.clone(), revision: at });
            prop_assert!(!is_lost);
            let unchanged = Condition::Unchanged { prefix: of.to_string(), since };
            let has_changed = history.has_changed(of.as_str(), since);
            let holds = records.holds(&unchanged, revision);
            prop_assert_eq!(records.is_lost(&unchanged), !holds);
            prop_assert!(holds != has_changed || !holds && history.is_long_ago(since), "{} {}", unchanged, holds);

            readers[(dice >> 16) as usize % 3].read(&records, &history, revision);
            if (dice >> 24) % 4 == 0 {
                let bytes = postcard::to_vec(&replica).expect("encodes");
                replica = postcard::from_bytes(&bytes).expect("was just written");
            }
            prop_assert_eq!(&replica, &records);
        }
        for reader in &mut readers {
            while reader.read(&records, &history, Revision(1000)) {}
        }
    }
}

#[test]
fn a_whole_is_read_to_its_end_though_older_deletions_are_forgotten() {
    let mut records = Records::default();
    for revision in 1..=9 {
        records.put(Revision(revision), key(revision % 5), vec![0; 600 << 10]);
    }
    records.put(Revision(10), key(5), vec![]);
    records.delete(Revision(11), key(5));
    records.forget_deletions(0);
    let first = records.since(Revision(0), Revision(0), Revision(20));
    assert!(first.whole && first.more && first.revision < records.forgotten);
    let second = records.since(first.revision, first.whole_at, Revision(21));
    assert!(!second.whole && second.records[0].revision > first.revision);
    assert!(records.since(first.revision, Revision(0), Revision(21)).whole, "who had it long ago begins anew");
}

#[test]
fn a_full_state_still_takes_what_needs_no_more() {
    let change = |put: &[(u64, usize)], delete: &[u64]| RecordsChange {
        put: put.iter().map(|(number, length)| (key(*number), vec![0; *length])).collect(),
        delete: delete.iter().map(|number| key(*number)).collect(),
        ..RecordsChange::default()
    };
    let mut records = Records::default();
    records.put(Revision(2), key(0), vec![0; 100]);
    records.bytes += BYTES_MAX;
    assert!(records.check_room(&change(&[(0, 100)], &[])).is_ok());
    assert!(records.check_room(&change(&[(3, 90)], &[0])).is_ok());
    assert!(records.check_room(&change(&[], &[0])).is_ok());
    let refused = records.check_room(&change(&[(0, 101)], &[])).expect_err("full");
    assert!(refused.to_string().contains("at most 201326592 are allowed"), "{refused}");
}
