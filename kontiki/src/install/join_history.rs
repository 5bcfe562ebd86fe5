//! The values of `--join` and `--token` with which a master was installed.
//!
//! Configuration management repeats them long after the token has expired, or the master at that address is gone. Any other values
//! are a request to join the cluster that they name, so they have to work.

use std::fs;

use anyhow::{Result, bail};
use kontiki_host::files;
use kontiki_master::ServerArgs;
use kontiki_pki::{
    identity::Master,
    join::{
        preview::NoRoster,
        token::{self, Role},
    },
};

/// In a master's directory: one hash a line.
const FILE: &str = "joined-with";

/// Whether the master has to join as a new member. Fails if new values of the flags cannot tell that.
pub(super) async fn must_rejoin(args: &ServerArgs, master: &Master, say: &mut dyn FnMut(&str)) -> Result<bool> {
    let error = match kontiki_master::must_rejoin(args, master).await {
        Err(error) if error.is::<NoRoster>() => error,
        Ok(false) => return record(args).map(|()| false),
        verdict => return verdict,
    };

    let history = read(args);
    if line(args)?.is_some_and(|line| history.contains(&line)) {
        return Ok(false);
    }

    // A master that `kontiki server` or 0.5.0 has joined may be repeating values that nobody has recorded.
    if history.is_empty() && !master.first {
        say(&format!("warning: {error}. This master stays in its present cluster."));
        return Ok(false);
    }

    let role = Role::of_master(master.tie_breaker);
    bail!(
        "{error}. Give the address of a running master, and a new token from `kontiki token create --role {role}` there. To keep \
         this master in its present cluster, leave --join and --token out"
    )
}

/// Adds the values of these flags, which a cluster has accepted, if there are any.
pub(super) fn record(args: &ServerArgs) -> Result<()> {
    let history = read(args);
    let Some(line) = line(args)?.filter(|line| !history.contains(line)) else { return Ok(()) };
    files::write_durably(&args.dir.join(FILE), format!("{history}{line}").as_bytes(), 0o600)
}

fn read(args: &ServerArgs) -> String {
    fs::read_to_string(args.dir.join(FILE)).unwrap_or_default()
}

fn line(args: &ServerArgs) -> Result<Option<String>> {
    let (Some(url), Some(flag)) = (&args.join, &args.token) else { return Ok(None) };
    let values = format!("{url} {}", token::from_flag(flag)?);
    Ok(Some(format!("{}\n", token::hash(values.as_bytes()))))
}

#[cfg(test)]
mod tests {
    use kontiki_config::{Config, Service};
    use kontiki_pki::{Authority, join::token::Token};

    use super::*;

    /// Flags with a new token, and a URL that fails before any connection is made.
    fn new_flags(dir: &std::path::Path) -> ServerArgs {
        let authority = Authority::generate("cluster").expect("a CA");
        let (token, _) = Token::pinning(authority.cert(), Role::Master, 1, 1).expect("a token");

        let mut args: ServerArgs = Config::default().args_of(Service::Server).expect("the defaults");
        args.dir = dir.to_owned();
        args.join = Some("no-scheme".to_owned());
        args.token = Some(token.to_string());
        args
    }

    #[test]
    fn format_37_is_recognised() {
        let fixture = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../testing/fixtures/format-37");
        let mut args = new_flags(&fixture);
        args.join = Some("https://10.0.0.1:6443".to_owned());
        args.token = Some("kontiki1.hash.id.secret".to_owned());
        assert_eq!(line(&args).unwrap(), Some(read(&args)));
    }

    #[tokio::test]
    async fn only_repeated_flags_may_fail_to_reach_the_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let [original, later, wrong] = [(); 3].map(|()| new_flags(dir.path()));
        let mut master = Master::sample();

        master.first = true;
        assert!(must_rejoin(&wrong, &master, &mut |_| {}).await.is_err(), "the first master has never joined");

        master.first = false;
        let mut said = String::new();
        assert!(!must_rejoin(&original, &master, &mut |text| said.push_str(text)).await.unwrap());
        assert!(said.starts_with("warning"), "{said}");
        assert_eq!(read(&original), "", "no cluster has accepted them");

        record(&original).unwrap();
        record(&later).unwrap();
        assert!(!must_rejoin(&original, &master, &mut |_| {}).await.unwrap());
        let complaint = must_rejoin(&wrong, &master, &mut |_| {}).await.unwrap_err().to_string();
        assert!(complaint.contains("not an https URL") && complaint.contains("--role master"), "{complaint}");
    }
}
