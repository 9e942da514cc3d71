//! Microversions: which form of the API a request speaks. `OpenStack-API-Version: volume 3.N`; without it 3.0, not the newest.

use super::Fault;
use std::fmt;

/// 3.N.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Microversion(pub u16);

impl Microversion {
    pub const MIN: Microversion = Microversion(0);
    pub const MAX: Microversion = Microversion(71);

    /// Parses the header's value, a list of `SERVICE VERSION` separated by commas. As in Cinder, the first entry that contains
    /// `volume` counts and the others are not checked: gophercloud names the service by its catalog type, `volumev3`.
    pub fn of_header(value: &str) -> Result<Microversion, Fault> {
        let malformed = || {
            Fault::bad_request(
                "API Version String '".to_owned()
                    + &shown(value)
                    + "' is of invalid format. Must be of format 'MajorNum.MinorNum'.",
            )
        };
        let mut words =
            value.split(',').find(|entry| entry.contains("volume")).ok_or_else(malformed)?.split_whitespace();
        let (Some(_), Some(asked), None) = (words.next(), words.next(), words.next()) else { return Err(malformed()) };
        if asked == "latest" {
            return Ok(Microversion::MAX);
        }
        let (major, minor) = asked.split_once('.').ok_or_else(malformed)?;
        let digits = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
        let leading_zero = |text: &str| text.len() > 1 && text.starts_with('0');
        if !digits(major) || !digits(minor) || leading_zero(major) || leading_zero(minor) || major == "0" {
            return Err(malformed());
        }
        match (major, minor.parse::<u16>()) {
            ("3", Ok(minor)) if minor <= Microversion::MAX.0 => Ok(Microversion(minor)),
            _ => Err(Fault::new(
                406,
                format!(
                    "Version {} is not supported by the API. Minimum is {} and maximum is {}.",
                    shown(asked),
                    Microversion::MIN,
                    Microversion::MAX
                ),
            )),
        }
    }
}

fn shown(value: &str) -> String {
    value.chars().take(100).collect()
}

impl fmt::Display for Microversion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "3.{}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_names_the_version_of_this_service() {
        assert_eq!(Microversion::of_header("volume 3.27"), Ok(Microversion(27)));
        assert_eq!(Microversion::of_header("volume latest"), Ok(Microversion::MAX));
        assert_eq!(Microversion::of_header("compute 2.1, volume 3.5"), Ok(Microversion(5)));
        for value in
            ["volumev3 3.42", " volume\t3.42 ", "volume 3.42,", "compute, volume 3.42", "volume 3.42, volume 3.1"]
        {
            assert_eq!(Microversion::of_header(value), Ok(Microversion(42)), "{value:?}");
        }
    }

    #[test]
    fn versions_that_never_were_are_refused() {
        let code = |value| Microversion::of_header(value).expect_err(value).code;
        assert_eq!(code("volume 3.99"), 406);
        assert_eq!(code("volume 2.0"), 406);
        assert_eq!(code("volume 3.1000000"), 406);
        for malformed in
            ["", "volume", "volume 3", "volume 3.x", "volume 3.01", "volume 3.1 more", "compute 2.1", "3.1"]
        {
            assert_eq!(code(malformed), 400, "{malformed:?}");
        }
    }
}
