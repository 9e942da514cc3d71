use super::*;

fn id(number: u32) -> String {
    format!("{number:08}-0000-4000-8000-000000000000")
}

/// Objects of project `acme`, whose ids count from 1.
fn names(objects: &[(Kind, &str)]) -> Names {
    let mut names = Names::default();
    names.insert(Object::new(Kind::Project, "p", Some("acme")));
    for ((kind, name), number) in objects.iter().zip(1..) {
        names.insert(Object { project_id: Some("p".into()), ..Object::new(*kind, &id(number), Some(name)) });
    }
    names
}

#[test]
fn each_display_name_is_one_word_that_finds_its_own_volume() {
    let long = "数".repeat(255);
    let given = ["db", "db", "db~00000001", "a b", "a_b", "", "\x1b[2J\n'\"`$(x)`,@\u{202e}", &long, "ns/claim"];
    let names = names(&given.map(|name| (Kind::Volume, name)));
    for id in (1..=given.len() as u32).map(id) {
        let shown = names.replace(&format!("volume-{id}"));
        assert!(shown.chars().all(|c| c.is_alphanumeric() || "/~_".contains(c)) && width(&shown) < 50, "{shown}");
        assert_eq!(names.find(Kind::Volume, &shown).iter().map(|it| &it.id).collect::<Vec<_>>(), [&id], "{shown}");
    }
    assert_eq!(names.find(Kind::Volume, "acme/db").len(), 2);
    assert!(names.find(Kind::Volume, "db").is_empty() && names.find(Kind::Volume, "other/db~00000001").is_empty());
}

#[test]
fn commands_paths_and_targets_keep_the_cluster_name() {
    let (names, volume) = (names(&[(Kind::Volume, "db")]), format!("volume-{}", id(1)));
    for kept in ["`x V`", "next  ashlar mirror status V", "nbd://h/V", "iqn.x:V", "V.qcow2", "V-test", "V/x"] {
        let text = kept.replace('V', &volume);
        assert_eq!(names.replace(&text), text);
    }
    assert_eq!(names.replace(&format!("`ashlar df` for {volume}.")), "`ashlar df` for acme/db.");
}

#[test]
fn a_snapshot_never_looks_like_one_of_an_operator() {
    let names = names(&[(Kind::Volume, "db"), (Kind::Snapshot, "daily")]);
    let (volume, snapshot) = (format!("volume-{}", id(1)), format!("snapshot-{}", id(2)));
    assert_eq!(names.replace(&format!("{volume}@{snapshot}")), "acme/db@daily");
    assert_eq!(names.replace(&format!("{volume}@{snapshot} {volume}@daily")), "acme/db@daily~00000002 acme/db@daily");
    assert_eq!(names.replace(&format!("renamed@{snapshot}")), "renamed@daily~00000002");
}

#[test]
fn the_former_name_of_a_renamed_volume_means_it_only_in_history() {
    let (mut names, former) = (names(&[]), format!("volume-{}", id(1)));
    let volume = Object::new(Kind::Volume, &id(1), Some("db"));
    names.insert(Object { project_id: Some("p".into()), cluster_name: Some("old".into()), ..volume });
    assert_eq!(names.replace(&former), former);
    assert_eq!(names.replace_in_history(&former), "acme/db");
}
