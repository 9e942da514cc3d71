//! Keeps the secrets among this process's arguments out of the process list, which every local user can read.

use std::ffi::OsString;
use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::sync::LazyLock;

const JOIN_TOKEN: &[u8] = b"ashlar1-";
const PEER_TOKEN: &[u8] = b"ashlar-peer1-";
/// The name of a backup's export is all that protects it.
const EXPORT_OPTION: &[u8] = b"--export";

static ARGUMENTS: LazyLock<Vec<OsString>> = LazyLock::new(|| std::env::args_os().collect());

/// The arguments as they were given. After [`hide_secrets`], `std::env::args` lacks their secrets.
pub fn arguments() -> &'static [OsString] {
    &ARGUMENTS
}

/// Overwrites the secrets in the memory from which the kernel shows the command line.
pub fn hide_secrets() {
    let words = Vec::from_iter(arguments().iter().map(|word| word.as_bytes()));
    let shown = masked(&words);
    if shown != words {
        // The command must also work without /proc, and its tokens do not rely on this alone.
        let _ = overwrite(&words.join(&0), &shown.join(&0));
    }
}

fn overwrite(old: &[u8], new: &[u8]) -> io::Result<()> {
    let stat = fs::read_to_string("/proc/self/stat")?;
    // `arg_start` is field 48 in proc_pid_stat(5), and field 3 is the first after the program's name.
    let start = stat.rsplit_once(')').and_then(|(_, fields)| fields.split_whitespace().nth(45)?.parse().ok());
    let start = start.ok_or(io::ErrorKind::InvalidData)?;
    let memory = OpenOptions::new().read(true).write(true).open("/proc/self/mem")?;
    // Under a loader or an emulator, the kernel's command line is another one.
    let mut found = vec![0; old.len()];
    memory.read_exact_at(&mut found, start)?;
    if found == old { memory.write_all_at(new, start) } else { Err(io::ErrorKind::InvalidData.into()) }
}

/// Keeps the length of each word.
fn masked(words: &[&[u8]]) -> Vec<Vec<u8>> {
    // Nothing after a slash counts as a mark, so that paths stay readable.
    let after = |word: &[u8], mark: &[u8]| {
        let at = word.windows(mark.len()).position(|it| it == mark).filter(|at| !word[..*at].contains(&b'/'))?;
        Some(at + mark.len())
    };
    let (mut is_in_token, mut is_export) = (false, false);
    let mask = |word: &&[u8]| {
        // A pairing token may have been wrapped into several words.
        is_in_token &= !word.starts_with(b"-");
        let start = match is_in_token || is_export {
            true => Some(0),
            // A URL can have a password, a signature or the secret name of an export.
            false => [JOIN_TOKEN, PEER_TOKEN, b"://", b"--export="].iter().filter_map(|mark| after(word, mark)).min(),
        };
        is_in_token |= after(word, PEER_TOKEN).is_some();
        is_export = *word == EXPORT_OPTION;
        let mut shown = word.to_vec();
        shown[start.unwrap_or(word.len())..].fill(b'x');
        shown
    };
    words.iter().map(mask).collect()
}

#[cfg(test)]
mod tests {
    use super::masked;

    #[test]
    fn tokens_urls_and_export_names_are_masked_and_nothing_else() {
        for (given, shown) in [
            ("ashlar join ashlar1-AB_c --start", "ashlar join ashlar1-xxxx --start"),
            ("peer add east ashlar-peer1-A+ b/c --pool p", "peer add east ashlar-peer1-xx xxx --pool p"),
            ("volume import https://u:p@h/i?s=1 v", "volume import https://xxxxxxxxxxx v"),
            ("backup serve b --export name --export=ab c", "backup serve b --export xxxx --export=xx c"),
            ("ashlar osd --config /srv/ashlar1-a/osd.toml", "ashlar osd --config /srv/ashlar1-a/osd.toml"),
        ] {
            let words = Vec::from_iter(given.split(' ').map(str::as_bytes));
            assert_eq!(String::from_utf8(masked(&words).join(&b' ')).as_deref(), Ok(shown));
        }
    }
}
