//! Decides which vhost-user front ends may migrate (docs/guide/vhost-user.md#live-migration).
//!
//! QEMU before 10.1 completes a migration although its back end has gone, and so corrupts the guest. vhost-user does not
//! tell QEMU's version, and the gateway may not read its program. Its machine type is a lower bound, and is public.

use crate::guests::Process;

const FIRST_SAFE_VERSION: (u32, u32) = (10, 1);
/// A guest that has arrived keeps `-incoming` among its arguments, and must be able to reconnect later.
const ARRIVAL_SECONDS: u64 = 30;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Migration {
    Safe,
    Unsafe,
    /// It is not known to be safe, and is just starting as the destination of a migration.
    UnsafeArrival,
}

impl Migration {
    pub fn of(front_end: Option<Process>) -> Migration {
        let Some(process) = front_end else { return Migration::Unsafe };
        Migration::judge(&process.arguments(), process.age())
    }

    fn judge(arguments: &[String], age: Option<u64>) -> Migration {
        let is_option = |argument: &String, names: &[&str]| {
            argument.starts_with('-') && names.contains(&argument.trim_start_matches('-'))
        };
        let machines = arguments.array_windows().filter(|[option, _]| is_option(option, &["machine", "M"]));
        let version = machines.filter_map(|[_, machine]| machine_version(machine)).min();
        if version.is_some_and(|version| version >= FIRST_SAFE_VERSION) {
            return Migration::Safe;
        }
        let is_incoming = arguments.iter().any(|argument| is_option(argument, &["incoming"]));
        match is_incoming && age.is_some_and(|age| age < ARRIVAL_SECONDS) {
            true => Migration::UnsafeArrival,
            false => Migration::Unsafe,
        }
    }
}

/// Reads the version in a value such as `pc-q35-10.1,usb=off` or `accel=kvm,type=virt-10.1`.
fn machine_version(machine: &str) -> Option<(u32, u32)> {
    let named = machine.split(',').find_map(|setting| setting.strip_prefix("type="));
    let name = named.or_else(|| machine.split(',').next().filter(|first| !first.contains('=')))?;
    let (major, minor) = name.split('+').next()?.rsplit_once('-')?.1.split_once('.')?;
    Some((major.parse().ok()?, minor.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_machine_type_from_10_1_shows_that_qemu_is_safe() {
        for (line, age, expected) in [
            ("qemu -machine pc-q35-10.1,usb=off", 1, Migration::Safe),
            ("qemu -M accel=kvm,type=virt-11.0 -incoming defer", 1, Migration::Safe),
            ("kvm --machine type=pc-i440fx-10.1+pve0", 1, Migration::Safe),
            ("qemu -machine pc-q35-10.0", 1, Migration::Unsafe),
            ("qemu -machine pc-q35-9.2 -name pc-q35-10.1", 1, Migration::Unsafe),
            ("qemu -machine memory-backend=ram-10.1 -machine q35", 1, Migration::Unsafe),
            ("qemu -machine pc-q35-rhel10.2.0", 1, Migration::Unsafe),
            ("qemu -machine q35 -incoming defer", 1, Migration::UnsafeArrival),
            ("qemu -machine q35 -incoming defer", 3600, Migration::Unsafe),
            ("", 1, Migration::Unsafe),
        ] {
            let arguments: Vec<String> = line.split(' ').map(str::to_owned).collect();
            assert_eq!(Migration::judge(&arguments, Some(age)), expected, "{line}");
        }
    }
}
