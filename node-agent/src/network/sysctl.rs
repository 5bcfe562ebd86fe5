//! IPv4 kernel parameters of the calling thread's network namespace.

use std::io;

const ROOT: &str = "/proc/sys/net/ipv4";

/// Sets a parameter unless it has the value already. That of a link that is gone is skipped.
pub(super) fn ensure(name: &str, value: &str) -> io::Result<()> {
    let path = format!("{ROOT}/{name}");
    let result = std::fs::read_to_string(&path).and_then(|now| match now.trim_end() == value {
        true => Ok(()),
        false => std::fs::write(&path, value),
    });
    match result {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(io::Error::new(error.kind(), format!("cannot set {path} to {value}: {error}")))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Turns forwarding on for the host, and for each link that `is_used` selects by name: a link can have it off by itself.
pub(super) fn ensure_forwarding(is_used: impl Fn(&str) -> bool) -> io::Result<()> {
    ensure("ip_forward", "1")?;
    for entry in std::fs::read_dir(format!("{ROOT}/conf"))? {
        if let Some(link) = entry?.file_name().to_str().filter(|link| is_used(link)) {
            ensure(&format!("conf/{link}/forwarding"), "1")?;
        }
    }
    Ok(())
}
