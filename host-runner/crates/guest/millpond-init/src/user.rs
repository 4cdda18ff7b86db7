//! Looks up a user in the container's account files, by Docker's rules. Performs no I/O.

#[derive(Debug, PartialEq, Eq)]
pub struct User {
    pub uid: u32,
    /// The primary group comes first.
    pub groups: Vec<u32>,
    pub home: String,
}

impl User {
    /// Resolves `USER` or `USER:GROUP`. Numbers need no entry, and naming a group drops the supplementary ones.
    pub fn resolve(wanted: &str, passwd: &str, group: &str) -> Result<Self, String> {
        let (user, named_group) = wanted.split_once(':').unwrap_or((wanted, ""));
        let user = if matches!(user, "" | "root") { "0" } else { user };
        let (uid, account) = find(passwd, user).ok_or_else(|| format!("the image has no user {user}"))?;
        let groups = if named_group.is_empty() {
            let primary = account.get(3).and_then(|gid| gid.parse().ok()).unwrap_or(0);
            let supplementary = records(group).filter_map(|fields| {
                let is_member = fields
                    .get(3)?
                    .split(',')
                    .any(|member| account.first() == Some(&member));
                fields[2].parse().ok().filter(|gid| is_member && *gid != primary)
            });
            std::iter::once(primary).chain(supplementary).collect()
        } else {
            vec![
                find(group, named_group)
                    .ok_or_else(|| format!("the image has no group {named_group}"))?
                    .0,
            ]
        };
        Ok(Self {
            uid,
            groups,
            home: account.get(5).map_or("/", |home| home).to_owned(),
        })
    }
}

fn records(file: &str) -> impl Iterator<Item = Vec<&str>> {
    file.lines().map(|line| line.split(':').collect())
}

/// Returns the ID and the fields of the record with this name or ID.
fn find<'a>(file: &'a str, key: &str) -> Option<(u32, Vec<&'a str>)> {
    let column = if key.parse::<u32>().is_ok() { 2 } else { 0 };
    let fields = records(file)
        .find(|fields| fields.get(column) == Some(&key))
        .unwrap_or_default();
    Some((fields.get(2).map_or(key, |id| id).parse().ok()?, fields))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_is_found_by_name_or_number() {
        let resolve = |wanted| {
            let user = User::resolve(
                wanted,
                "broken\nweb:x:33:34::/srv:/bin/sh\n",
                "web:x:34:web\nssl:x:9:db,web\n",
            );
            user.map_or_else(
                |error| error,
                |User { uid, groups, home }| format!("{uid} {groups:?} {home}"),
            )
        };
        assert_eq!(["web", "33"].map(resolve), ["33 [34, 9] /srv"; 2]);
        assert_eq!(["", "root", "0:0"].map(resolve), ["0 [0] /"; 3]);
        assert_eq!(["web:ssl", "1000"].map(resolve), ["33 [9] /srv", "1000 [0] /"]);
        assert_eq!(
            ["ada", "web:x"].map(resolve),
            ["the image has no user ada", "the image has no group x"]
        );
    }
}
