//! Resolves a container's user and groups from the image's account files, never the node's.

use crate::protocol::{UserRecord, UserSetup};

/// An image can give a user more groups than fit in a packet.
const REPORTED_GROUPS_MAX: usize = 4096;

/// The greatest ID that Kubernetes accepts. The kernel reads 4294967295 as "leave the ID unchanged", that is, as root.
const ID_MAX: u32 = i32::MAX.cast_unsigned();
/// The kernel's limit on supplementary groups.
const GROUPS_MAX: usize = 65536;
/// The kernel's limit on a path.
const HOME_MAX: usize = 4095;

/// The numbers a process runs with.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    /// User.
    pub(crate) uid: u32,
    /// Primary group.
    pub(crate) gid: u32,
    /// Additional groups, sorted.
    pub(crate) groups: Vec<u32>,
    /// Home directory.
    pub(crate) home: String,
}

impl Identity {
    /// What the agent is told; nothing rather than a part of the groups.
    pub(crate) fn record(&self) -> Option<UserRecord> {
        let fits = self.groups.len() <= REPORTED_GROUPS_MAX;
        fits.then(|| UserRecord { uid: self.uid, gid: self.gid, groups: self.groups.clone() })
    }
}

struct Account<'a> {
    name: &'a str,
    uid: u32,
    gid: u32,
    home: &'a str,
}

fn accounts(passwd: &str) -> impl Iterator<Item = Account<'_>> {
    passwd.lines().filter_map(|line| {
        let mut fields = line.split(':');
        let (name, _, uid, gid) = (fields.next()?, fields.next()?, fields.next()?, fields.next()?);
        let home = fields.nth(1).unwrap_or("/");
        Some(Account { name, uid: uid.parse().ok()?, gid: gid.parse().ok()?, home })
    })
}

fn groups(group: &str) -> impl Iterator<Item = (&str, u32, &str)> {
    group.lines().filter_map(|line| {
        let mut fields = line.split(':');
        let (name, _, gid) = (fields.next()?, fields.next()?, fields.next()?);
        Some((name, gid.parse().ok()?, fields.next().unwrap_or("")))
    })
}

fn out_of_range(kind: &str, id: impl std::fmt::Display) -> String {
    format!("{kind} ID {id} is not between 0 and {ID_MAX}: correct the image's USER or its account files")
}

/// The ID, if `text` is a number. A number is never looked up as a name, or the image could make it stand for root.
fn number(kind: &str, text: &str) -> Result<Option<u32>, String> {
    let digits = text.trim_prefix(['+', '-']);
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return Ok(None);
    }
    text.parse().map(Some).map_err(|_| out_of_range(kind, text))
}

fn group_id(name: &str, group: &str) -> Result<u32, String> {
    let found = number("group", name)?.or_else(|| groups(group).find(|entry| entry.0 == name).map(|entry| entry.1));
    found.ok_or_else(|| format!("unable to find group {name}: no matching entries in the image's group file"))
}

/// Finds the numbers for `wanted`, given the contents of the image's `/etc/passwd` and `/etc/group`.
pub(crate) fn resolve(wanted: &UserSetup, passwd: &str, group: &str) -> Result<Identity, String> {
    let (user, group_name) = match wanted.name.split_once(':') {
        Some((user, group)) => (user, Some(group)),
        None => (wanted.name.as_str(), None),
    };
    let user = if user.is_empty() { "0" } else { user };
    let number = number("user", user)?;
    let account = accounts(passwd).find(|account| number.map_or(account.name == user, |uid| account.uid == uid));
    let uid = match (&account, number) {
        (Some(account), _) => account.uid,
        (None, Some(uid)) => uid,
        (None, None) => {
            return Err(format!("unable to find user {user}: no matching entries in the image's passwd file"));
        }
    };
    if wanted.non_root && uid == 0 {
        return Err("container has runAsNonRoot and image will run as root".to_owned());
    }
    let gid = match (wanted.gid, group_name) {
        (Some(gid), _) => gid,
        (None, Some(name)) => group_id(name, group)?,
        (None, None) => account.as_ref().map_or(0, |account| account.gid),
    };
    let mut all = wanted.groups.clone();
    if let Some(account) = &account
        && !wanted.strict_groups
        && !account.name.is_empty()
    {
        let member = |members: &str| members.split(',').any(|member| member == account.name);
        all.extend(groups(group).filter(|(_, _, members)| member(members)).map(|(_, gid, _)| gid));
    }
    all.extend(wanted.keep_primary_group.then_some(gid));
    all.sort_unstable();
    all.dedup();
    let mut ids = [("user", uid), ("group", gid)].into_iter().chain(all.iter().map(|gid| ("group", *gid)));
    if let Some((kind, id)) = ids.find(|(_, id)| *id > ID_MAX) {
        return Err(out_of_range(kind, id));
    }
    if all.len() > GROUPS_MAX {
        return Err(format!("user {user} is in more than {GROUPS_MAX} groups: set supplementalGroupsPolicy: Strict"));
    }
    let is_path = |home: &&str| (1..=HOME_MAX).contains(&home.len()) && !home.contains('\0');
    let home = account.map(|account| account.home).filter(is_path).unwrap_or("/");
    Ok(Identity { uid, gid, groups: all, home: home.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASSWD: &str = "root:x:0:0:root:/root:/bin/sh\nweb:x:33:34:web:/var/www:/bin/false\nbroken line\n";
    const GROUP: &str = "root:x:0:\nweb:x:34:\nlogs:x:4:syslog,web\n";

    fn wanted(name: &str) -> UserSetup {
        UserSetup {
            name: name.to_owned(),
            gid: None,
            non_root: false,
            groups: Vec::new(),
            strict_groups: false,
            keep_primary_group: false,
        }
    }

    fn check(wanted: &UserSetup, uid: u32, gid: u32, groups: &[u32], home: &str) {
        let found = resolve(wanted, PASSWD, GROUP).unwrap();
        assert_eq!(found, Identity { uid, gid, groups: groups.to_vec(), home: home.to_owned() }, "{wanted:?}");
    }

    #[test]
    fn names_and_numbers_are_found_in_the_images_files() {
        check(&wanted(""), 0, 0, &[], "/root");
        check(&wanted("web"), 33, 34, &[4], "/var/www");
        check(&wanted("33"), 33, 34, &[4], "/var/www");
        check(&wanted("web:root"), 33, 0, &[4], "/var/www");
        check(&UserSetup { keep_primary_group: true, ..wanted("web") }, 33, 34, &[4, 34], "/var/www");
        check(&wanted("1000"), 1000, 0, &[], "/");
        check(&wanted("1000:1001"), 1000, 1001, &[], "/");
        check(&UserSetup { gid: Some(7), groups: vec![9, 2], ..wanted("web") }, 33, 7, &[2, 4, 9], "/var/www");
        check(&UserSetup { strict_groups: true, ..wanted("web") }, 33, 34, &[], "/var/www");
    }

    #[test]
    fn ids_out_of_range_are_refused_wherever_they_come_from() {
        let passwd =
            "high:x:4294967295:1::/:\nlow:x:1:4294967295::/:\nmember:x:2:2::/:\n4294967296:x:0:0::/:\n-1:x:0:0::/:";
        let names =
            ["4294967295", "2147483648", "4294967296", "-1", "3:4294967295", "3:-1", "3:high", "high", "low", "member"];
        let others =
            [UserSetup { gid: Some(u32::MAX), ..wanted("3") }, UserSetup { groups: vec![u32::MAX], ..wanted("3") }];
        for wanted in names.map(wanted).into_iter().chain(others) {
            let error = resolve(&wanted, passwd, "high:x:4294967295:member").unwrap_err();
            assert!(error.contains("is not between 0 and 2147483647"), "{wanted:?}: {error}");
        }
        check(&wanted("2147483647:2147483647"), ID_MAX, ID_MAX, &[], "/");
    }

    #[test]
    fn odd_account_files_grant_nothing() {
        assert_eq!(resolve(&wanted("7:7"), "7:x:0:0::/:", "7:x:0:").unwrap().gid, 7, "a number is no name");
        assert!(resolve(&wanted("7"), ":x:7:7::/:", GROUP).unwrap().groups.is_empty(), "no name is no member");
        for home in ["/a\0b".to_owned(), "/".repeat(HOME_MAX + 1)] {
            assert_eq!(resolve(&wanted("a"), &format!("a:x:7:7::{home}:"), "").unwrap().home, "/");
        }
        let many = Vec::from_iter((0..=GROUPS_MAX).map(|gid| format!("::{gid}:web"))).join("\n");
        assert!(resolve(&wanted("web"), PASSWD, &many).is_err_and(|error| error.contains("Strict")));
    }

    #[test]
    fn a_reported_user_fits_in_a_packet() {
        let record = |count| Identity { uid: 1, gid: 2, groups: vec![u32::MAX; count], home: String::new() }.record();
        let longest = serde_json::to_vec(&record(REPORTED_GROUPS_MAX).unwrap()).unwrap();
        assert!(longest.len() < crate::protocol::PACKET_MAX / 2);
        assert!(record(REPORTED_GROUPS_MAX + 1).is_none());
    }

    #[test]
    fn unknown_names_and_root_are_refused() {
        assert!(resolve(&wanted("nobody"), PASSWD, GROUP).unwrap_err().contains("nobody"));
        assert!(resolve(&wanted("web:none"), PASSWD, GROUP).unwrap_err().contains("none"));
        let root = resolve(&UserSetup { non_root: true, ..wanted("root") }, PASSWD, GROUP);
        assert_eq!(root.unwrap_err(), "container has runAsNonRoot and image will run as root");
    }
}
