//! Name lookups in a statically linked program.
#![allow(unsafe_code, reason = "glibc's name service switch has no safe wrapper")]

/// Restricts a static program to the lookups that are built into glibc: /etc/hosts, DNS, /etc/passwd and /etc/group.
///
/// Otherwise glibc would load the plugins that /etc/nsswitch.conf names, which belong to another glibc and can crash the
/// program. A dynamically linked program keeps the machine's configuration. Call it at the start of `main`.
pub fn use_builtin_name_services() {
    #[cfg(target_env = "gnu")]
    {
        use std::ffi::{c_char, c_int};

        unsafe extern "C" {
            fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
        }

        // SAFETY: getauxval takes a number. AT_BASE is the address of the dynamic loader, or 0 without one.
        if unsafe { nix::libc::getauxval(nix::libc::AT_BASE) } != 0 {
            return;
        }
        for (database, services) in [(c"hosts", c"files dns"), (c"passwd", c"files"), (c"group", c"files")] {
            // SAFETY: both are C strings that are never freed. The call fails only for an unknown database.
            unsafe { __nss_configure_lookup(database.as_ptr(), services.as_ptr()) };
        }
    }
}
