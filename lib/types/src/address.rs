//! Network addresses in configuration files.

/// Checks that `address` has the form `HOST:PORT`. The error message starts with `field`.
pub fn check_address(field: &str, address: &str) -> Result<(), String> {
    match address.rsplit_once(':') {
        Some((host, port)) if !host.is_empty() && port.parse::<u16>().is_ok() => Ok(()),
        _ => Err(format!("{field}: {address:?} is not HOST:PORT")),
    }
}
