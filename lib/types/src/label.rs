//! Lists of labels and label selectors as people write them: `tier=gold,site=east`.

/// A label, or as a selector also a key with any value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Label {
    pub key: String,
    pub value: Option<String>,
}

/// Splits a list into at least one label. Keys and values are not checked.
///
/// A comma within a value ends it only if a `=` follows before the next comma, so `note=a,b` is one label. A comma
/// after a backslash never does: `dn=cn=a\,ou=b` is one label too. Any other comma at the end only ends the list.
pub fn parse_labels(mut text: &str) -> Vec<Label> {
    while let Some(rest) = text.trim_end().strip_suffix(',').filter(|rest| !rest.ends_with('\\')) {
        text = rest;
    }
    let mut labels: Vec<Label> = Vec::new();
    for piece in text.split(',') {
        match labels.last_mut().and_then(|label| label.value.as_mut()) {
            Some(value) if value.ends_with('\\') || !piece.contains('=') => {
                if value.ends_with('\\') {
                    value.pop();
                }
                value.push(',');
                value.push_str(piece);
            }
            _ => {
                let (key, value) = piece.split_once('=').map_or((piece, None), |(key, value)| (key, Some(value)));
                labels.push(Label { key: key.trim_start().to_owned(), value: value.map(str::to_owned) });
            }
        }
    }
    labels
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Vec<String> {
        let show = |label: Label| match label.value {
            Some(value) => format!("{}: {value}", label.key),
            None => label.key,
        };
        parse_labels(text).into_iter().map(show).collect()
    }

    #[test]
    fn a_comma_separates_labels_unless_it_can_only_belong_to_a_value() {
        assert_eq!(parsed("a=b,c=d"), ["a: b", "c: d"]);
        assert_eq!(parsed("a=, c=d=e"), ["a: ", "c: d=e"]);
        assert_eq!(parsed("a,b,c=d"), ["a", "b", "c: d"]);
        assert_eq!(parsed("note=one, two,,c=d,"), ["note: one, two,", "c: d"]);
        assert_eq!(parsed(r"dn=cn=a\,ou=b,c=d"), ["dn: cn=a,ou=b", "c: d"]);
        assert_eq!(parsed(r"path=a\b\\,c"), [r"path: a\b\,c"]);
        assert_eq!(parsed(""), [""]);
    }

    #[test]
    fn a_trailing_comma_belongs_to_the_value_only_after_a_backslash() {
        for text in ["a=b,c=d,", "a=b,c=d,,", "a=b, c=d, "] {
            assert_eq!(parsed(text), ["a: b", "c: d"], "{text}");
        }
        assert_eq!(parsed("a,"), ["a"]);
        assert_eq!(parsed(r"a=b\,"), ["a: b,"]);
        assert_eq!(parsed(r"a=b\,,"), ["a: b,"]);
        assert_eq!(parsed(","), [""]);
    }
}
