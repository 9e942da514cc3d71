//! The users that the access list entry `local` always admits: root, the gateway's own user, and QEMU's.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The users that libvirt runs QEMU as on Debian, on Red Hat, and in some OpenStack deployments.
const QEMU_USERS: [&str; 3] = ["libvirt-qemu", "qemu", "nova"];
/// libvirt may be installed while the gateway runs.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// A handle; clones are the same.
#[derive(Clone)]
pub struct LocalUsers(Arc<Inner>);

struct Inner {
    fixed: Vec<u32>,
    /// The ids of [`QEMU_USERS`], and when they were read.
    named: Mutex<(Vec<u32>, Option<Instant>)>,
}

impl LocalUsers {
    pub fn new(configured: &[u32]) -> LocalUsers {
        let fixed = [&[0, rustix::process::geteuid().as_raw()], configured].concat();
        LocalUsers(Arc::new(Inner { fixed, named: Mutex::default() }))
    }

    pub fn contains(&self, user: u32) -> bool {
        if self.0.fixed.contains(&user) {
            return true;
        }
        let mut named = self.0.named.lock().unwrap_or_else(PoisonError::into_inner);
        // A failed read keeps the known users, because their guests would be disconnected.
        if named.1.is_none_or(|read| read.elapsed() >= REFRESH_INTERVAL)
            && let Ok(passwd) = std::fs::read("/etc/passwd")
        {
            *named = (qemu_users(&String::from_utf8_lossy(&passwd)), Some(Instant::now()));
        }
        named.0.contains(&user)
    }
}

fn qemu_users(passwd: &str) -> Vec<u32> {
    let user = |line: &str| {
        let mut fields = line.split(':');
        fields.next().filter(|name| QEMU_USERS.contains(name))?;
        fields.nth(1)?.parse().ok()
    };
    passwd.lines().filter_map(user).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn qemus_users_are_found_by_their_whole_names() {
        let passwd = "nobody:x:65534:65534::/:/bin/false\nlibvirt-qemu:x:64055:109::/:/bin/false\nqemu2:x:5:5::/:\n\
                      nova\nqemu:x:107:107::/:/bin/false\n";
        assert_eq!(qemu_users(passwd), [64055, 107]);
        let users = LocalUsers::new(&[42436]);
        assert!(users.contains(0) && users.contains(42436) && !users.contains(42437));
    }
}
