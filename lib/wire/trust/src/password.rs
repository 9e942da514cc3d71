//! Passwords and secrets as hashes that are slow to try: Argon2id. Takes some 20 ms and 7 MiB on purpose: never on an async thread.

use argon2::password_hash::phc::PasswordHash;
use argon2::password_hash::{PasswordHasher, PasswordVerifier};
use argon2::{Algorithm, Argon2, Params, Version};

/// More is hashed no better, and costs time.
pub const BYTES_MAX: usize = 4096;

/// Of the settings for Argon2id that OWASP calls equally strong, the one that takes the least memory: 7 MiB, 5 passes, 1 lane. A hash is checked by those
/// that it was made with.
fn argon2() -> Argon2<'static> {
    let params = Params::new(7 * 1024, 5, 1, None).expect("within the limits of Argon2");
    Argon2::new(Algorithm::Argon2id, Version::V0x13, params)
}

/// `salt`: random, 16 bytes.
pub fn hash(password: &str, salt: &[u8; 16]) -> String {
    let hash: PasswordHash =
        argon2().hash_password_with_salt(password.as_bytes(), salt).expect("a salt of 16 bytes is right for Argon2");
    hash.to_string()
}

/// With `None` it takes the same time, and is wrong: who tries names learns nothing from the clock.
pub fn is_right(password: &str, hash: Option<&str>) -> bool {
    let is_too_long = password.len() > BYTES_MAX;
    let password = if is_too_long { "" } else { password };
    match hash.and_then(|hash| PasswordHash::new(hash).ok()) {
        Some(hash) => argon2().verify_password(password.as_bytes(), &hash).is_ok() && !is_too_long,
        None => {
            std::hint::black_box(self::hash(password, &[0; 16]));
            false
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_password_fits_its_hash() {
        let hash = hash("secret", &[7; 16]);
        assert!(hash.starts_with("$argon2id$v=19$m=7168,t=5,p=1$"), "{hash}");
        assert!(is_right("secret", Some(&hash)));
        assert!(!is_right("Secret", Some(&hash)));
        assert!(!is_right("secret", None));
        assert!(!is_right(&"x".repeat(BYTES_MAX + 1), Some(&self::hash("", &[1; 16]))));
    }
}
