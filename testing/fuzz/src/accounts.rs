//! The shim's reading of an image's `USER`, `/etc/passwd` and `/etc/group`, which `|` separates in an input.

#[path = "../../../node-agent/shim/src/protocol.rs"]
pub(crate) mod protocol;
#[path = "../../../node-agent/shim/src/users.rs"]
mod users;

use crate::input::{Parser, parts, seeds, text};

pub(crate) const USERS: Parser = Parser {
    check: grants_only_what_was_asked_for,
    seeds: || {
        seeds(&[
            "web|root:x:0:0:root:/root:/bin/sh\nweb:x:33:34::/var/www:/bin/false\n|web:x:34:\nlogs:x:4:mail,web\n",
            "33:logs|web:x:33:34::/:|logs:x:2147483647:web",
            "2147483647:7|7:x:0:0::/:|7:x:0:",
            "|root:x:0:4294967294::/root:|wheel:x:1:root",
        ])
    },
};

fn grants_only_what_was_asked_for(input: &[u8]) -> Option<()> {
    let [name, passwd, group] = parts(input, b'|');
    let (name, passwd, group) = (text(name)?, text(passwd)?, text(group)?);
    let resolve = |is_restricted: bool, gid: Option<u32>| {
        let wanted = protocol::UserSetup {
            name: name.to_owned(),
            gid,
            non_root: is_restricted,
            groups: vec![5],
            strict_groups: is_restricted,
            keep_primary_group: false,
        };
        users::resolve(&wanted, passwd, group).ok()
    };
    let (user, group_name) = name.split_once(':').unwrap_or((name, ""));
    let (open, restricted, with_group) = (resolve(false, None), resolve(true, None), resolve(false, Some(9)));
    for found in [&open, &restricted, &with_group].into_iter().flatten() {
        assert!(found.groups.iter().chain([&found.uid, &found.gid]).all(|id| i32::try_from(*id).is_ok()), "{found:?}");
        assert!(user.parse().ok().is_none_or(|uid: u64| uid == u64::from(found.uid)), "a number is no name");
        assert!(found.groups.contains(&5) && found.groups.is_sorted_by(|one, next| one < next));
        assert!(!found.home.is_empty() && !found.home.contains(['\0', '\n']));
    }
    assert!(restricted.is_none_or(|found| found.uid != 0 && found.groups == [5]));
    assert!(open.is_none_or(|found| group_name.parse().ok().is_none_or(|gid: u64| gid == u64::from(found.gid))));
    assert_eq!(with_group?.gid, 9);
    Some(())
}
