//! QoS as names and numbers: Cinder's and libvirt's names, which are ours too, and those of FusionCompute and of Cinder's SolidFire driver.
//! The table for people is in docs/guide/qos.md.

use super::{Limits, Qos, QosError, Rate, Share};
use crate::parse_bytes;

/// Another product's name, ours, and how many of our units one of its units is.
const ALIASES: [(&str, &str, u64); 10] = [
    ("maxReadBytes", "read_bytes_sec", 1024),
    ("maxWriteBytes", "write_bytes_sec", 1024),
    ("totalRWBytes", "total_bytes_sec", 1024),
    ("maxReadRequest", "read_iops_sec", 1),
    ("maxWriteRequest", "write_iops_sec", 1),
    ("totalRWRequest", "total_iops_sec", 1),
    ("ioWeight", "weight", 1),
    ("minIOPS", "reserved_iops_sec", 1),
    ("maxIOPS", "total_iops_sec", 1),
    ("burstIOPS", "total_iops_sec_burst", 1),
];

/// One `name=value`. 0 takes the setting away.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Setting {
    field: Field,
    value: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Field {
    /// By its place in [`Limits::rates`].
    Rate(usize, Part),
    OperationBytes,
    Weight,
    Reserved,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    PerSecond,
    PerGib,
    AtLeast,
    Burst,
    BurstSeconds,
    /// The rate of a burst to libvirt; beside a rate for each GiB, Cinder takes it for the most that this comes to.
    Max,
}

impl Field {
    fn named(name: &str) -> Option<Field> {
        match name {
            "size_iops_sec" => return Some(Field::OperationBytes),
            "weight" => return Some(Field::Weight),
            "reserved_iops_sec" => return Some(Field::Reserved),
            _ => {}
        }
        let mut rates = Limits::default().rates().into_iter().enumerate();
        let (index, suffix) = rates.find_map(|(index, (rate, _))| Some((index, name.strip_prefix(rate)?)))?;
        let part = match suffix {
            "" => Part::PerSecond,
            "_per_gb" => Part::PerGib,
            "_per_gb_min" => Part::AtLeast,
            "_burst" => Part::Burst,
            "_burst_length" | "_max_length" => Part::BurstSeconds,
            "_max" => Part::Max,
            _ => return None,
        };
        Some(Field::Rate(index, part))
    }

    fn max(self) -> u64 {
        match self {
            Field::Rate(_, Part::BurstSeconds) => Rate::BURST_SECONDS_MAX.into(),
            Field::Rate(..) => Rate::MAX,
            Field::Weight => Share::WEIGHT_MAX.into(),
            Field::OperationBytes | Field::Reserved => u32::MAX.into(),
        }
    }
}

impl Setting {
    pub fn new(name: &str, value: &str) -> Result<Setting, QosError> {
        let alias = ALIASES.iter().find(|(alias, ..)| *alias == name);
        let (own, unit) = alias.map_or((name, 1), |(_, own, unit)| (*own, *unit));
        let field = Field::named(own).ok_or_else(|| QosError::Unknown(name.to_owned()))?;
        let is_bytes = field == Field::OperationBytes || (own.contains("_bytes_") && !own.ends_with("_length"));
        let number = value.trim().parse::<u64>().ok().map(|number| number.saturating_mul(unit));
        let number = number.or_else(|| parse_bytes(value).ok().filter(|_| is_bytes));
        match number {
            None => Err(QosError::Unreadable { name: name.to_owned(), value: value.to_owned() }),
            Some(value) if value > field.max() => {
                Err(QosError::TooLarge { name: name.to_owned(), max: field.max() / unit })
            }
            Some(value) => Ok(Setting { field, value }),
        }
    }

    /// Otherwise it is of the volume's share.
    pub fn is_limit(&self) -> bool {
        !matches!(self.field, Field::Weight | Field::Reserved)
    }

    fn apply(self, qos: &mut Qos) {
        let Setting { field, value } = self;
        let small = || u32::try_from(value).expect("it was held against the field's maximum");
        match field {
            Field::OperationBytes => qos.limits.operation_bytes = small(),
            Field::Weight if value == 0 => qos.share.weight = Share::WEIGHT_DEFAULT,
            Field::Weight => qos.share.weight = small(),
            Field::Reserved => qos.share.reserved_iops = small(),
            Field::Rate(index, part) => {
                let (_, rate) = &mut qos.limits.rates_mut()[index];
                match part {
                    Part::PerSecond => rate.per_second = value,
                    Part::Max if rate.per_gib > 0 => rate.per_second = value,
                    Part::PerGib => rate.per_gib = value,
                    Part::AtLeast => rate.at_least = value,
                    Part::Burst | Part::Max => rate.burst = value,
                    Part::BurstSeconds => rate.burst_seconds = small(),
                }
            }
        }
    }
}

impl Qos {
    /// With these changed, and the rest as it is.
    pub fn with(mut self, settings: &[Setting]) -> Result<Qos, QosError> {
        let mut settings = settings.to_vec();
        // What `_max` means depends on the others.
        settings.sort_by_key(|setting| matches!(setting.field, Field::Rate(_, Part::Max)));
        settings.into_iter().for_each(|setting| setting.apply(&mut self));
        self.check().map(|()| self)
    }

    /// All that is set, by our own names.
    pub fn settings(&self) -> Vec<(String, u64)> {
        let mut all = self.limits.settings();
        if self.share.weight != Share::WEIGHT_DEFAULT {
            all.push(("weight".to_owned(), self.share.weight.into()));
        }
        if self.share.reserved_iops > 0 {
            all.push(("reserved_iops_sec".to_owned(), self.share.reserved_iops.into()));
        }
        all
    }
}

impl Limits {
    /// All that is set, by our own names.
    pub fn settings(&self) -> Vec<(String, u64)> {
        let parts = |(name, rate): (&str, Rate)| {
            [
                (name.to_owned(), rate.per_second),
                (format!("{name}_per_gb"), rate.per_gib),
                (format!("{name}_per_gb_min"), rate.at_least),
                (format!("{name}_burst"), rate.burst),
                (format!("{name}_burst_length"), rate.burst_seconds.into()),
            ]
        };
        let size = ("size_iops_sec".to_owned(), self.operation_bytes.into());
        self.rates().into_iter().flat_map(parts).chain([size]).filter(|(_, value)| *value > 0).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Qos, QosError> {
        let pairs = text.split_whitespace().map(|pair| pair.split_once('=').expect("a pair"));
        Qos::default().with(&pairs.map(|(name, value)| Setting::new(name, value)).collect::<Result<Vec<_>, _>>()?)
    }

    fn shown(text: &str) -> String {
        let settings = read(text).expect("good").settings();
        settings.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn names_of_other_products_become_ours_in_our_units() {
        for (given, own) in [
            ("maxReadBytes=2 maxWriteRequest=7 ioWeight=0", "write_iops_sec=7 read_bytes_sec=2048"),
            ("totalRWBytes=1MiB ioWeight=20", "total_bytes_sec=1048576 weight=20"),
            ("minIOPS=1 maxIOPS=2 burstIOPS=3", "total_iops_sec=2 total_iops_sec_burst=3 reserved_iops_sec=1"),
            (
                "write_bytes_sec_max=9 write_bytes_sec=5 write_bytes_sec_max_length=60",
                "write_bytes_sec=5 write_bytes_sec_burst=9 write_bytes_sec_burst_length=60",
            ),
            (
                "read_iops_sec_max=90 read_iops_sec_per_gb=10 read_iops_sec_per_gb_min=50 size_iops_sec=4KiB",
                "read_iops_sec=90 read_iops_sec_per_gb=10 read_iops_sec_per_gb_min=50 size_iops_sec=4096",
            ),
        ] {
            assert_eq!(shown(given), own);
            assert_eq!(shown(own), own, "what is shown can be given again");
        }
    }

    #[test]
    fn a_rate_for_each_gib_grows_with_the_volume_between_its_bounds() {
        let qos = read("total_iops_sec_per_gb=10 total_iops_sec_per_gb_min=50 total_iops_sec_max=90").expect("good");
        let rates = [1 << 30, 7 << 30, 15 << 29, u64::MAX].map(|size| qos.limits.total_iops.sustained(size));
        assert_eq!(rates, [50, 70, 75, 90].map(Some));
        assert_eq!(qos.limits.read_iops.sustained(1 << 30), None);
    }

    #[test]
    fn what_would_have_no_effect_or_is_no_number_is_refused_by_name() {
        for (given, text) in [
            ("total_iops=5", "is not a QoS setting"),
            ("total_iops_sec=4KiB", "is not a whole number"),
            ("total_iops_sec=-1", "is not a whole number"),
            ("maxReadBytes=18446744073709551615", "maxReadBytes must be at most"),
            ("weight=1000001", "weight must be at most"),
            ("total_iops_sec_max=5", "needs total_iops_sec"),
            ("total_iops_sec=9 total_iops_sec_max=5", "must not be less than total_iops_sec"),
            ("total_iops_sec=9 total_iops_sec_max_length=5", "needs total_iops_sec_burst"),
            ("read_iops_sec_per_gb_min=5", "needs read_iops_sec_per_gb"),
            ("size_iops_sec=512 total_bytes_sec=5", "needs an IOPS limit"),
        ] {
            let refusal = read(given).expect_err(given).to_string();
            assert!(refusal.contains(text), "{given}: {refusal}");
        }
    }
}
