//! The steps about rights: a mirror widens none, takes none from an application that has moved, and a deleted user
//! changes nothing.

use std::time::Duration;

use reqwest::Method;
use serde_json::json;

use super::Finding;
use super::episode::{Episode, LARGE, MIRROR};
use super::site::Site;
use crate::checker::judge::Kind;
use crate::rest::Rest;
use crate::wait::{holds, quietly_within};

const ALLOWS: [&str; 2] = ["--topic *", "--topic checker --prefix"];
const DENIES: [&str; 4] = [
    "--topic checker-a",
    "--topic checker-secret --prefix",
    "--topic payroll",
    "--topic checker-c --prefix",
];
/// Topics that exist or may be created later, in the mirror's patterns and outside.
const PROBES: [&str; 5] = [
    "checker-a",
    "checker-b",
    "checker-compacted",
    "checker-secret-1",
    "payroll",
];
/// How long a controller that is behind gets to accept a login. If it never does, that is right too.
const BEHIND_FOR: Duration = Duration::from_secs(25);

/// An operation, a type of resource, and its name.
type Right<'a> = (&'a str, &'a str, &'a str);

fn allowed<'a>(site: &Site, user: &str, rights: &[Right<'a>]) -> Result<Vec<Right<'a>>, String> {
    let mut allowed = Vec::new();
    for right @ (operation, kind, name) in rights {
        let line = format!(
            "acl explain --user {user} --operation {operation} --{kind} {name} --output json"
        );
        let response =
            serde_json::from_str::<serde_json::Value>(&site.succeed(&line)?).unwrap_or_default();
        if response["allowed"]
            .as_bool()
            .ok_or(format!("{line}: {response}"))?
        {
            allowed.push(*right);
        }
    }
    Ok(allowed)
}

/// Checks that `all` has each right of `part`.
fn judge_within(
    part: &[Right<'_>],
    all: &[Right<'_>],
    kind: Kind,
    what: &str,
) -> Result<(), Finding> {
    let extra = Vec::from_iter(part.iter().filter(|right| !all.contains(right)));
    let what = format!("{what}: {extra:?}");
    if extra.is_empty() {
        Ok(())
    } else {
        Err(Finding { kind, what })
    }
}

impl Episode<'_> {
    /// A user gets a broad ALLOW, and DENYs that limit it.
    pub fn rights(&mut self) -> Result<(), Finding> {
        let user = self.new_name("guest");
        let mut rules = Vec::from_iter(DENIES.map(|deny| format!("--deny {deny}")));
        rules.push(ALLOWS[self.random.index(ALLOWS.len())].to_owned());
        for rule in rules {
            self.source()
                .succeed(&format!("acl add --user {user} --operation read {rule}"))?;
        }
        self.jolt();
        self.until_acls_are_synced()?;
        let probes = PROBES.map(|name| ("read", "topic", name));
        let (original, copy) = (
            allowed(self.source(), &user, &probes)?,
            allowed(self.standby(), &user, &probes)?,
        );
        judge_within(
            &copy,
            &original,
            Kind::Widened,
            "the standby allows what the source denies",
        )
    }

    /// One topic moves first, and its producer is locked out of the source, as docs/migrate.md advises.
    pub fn staged(&mut self) -> Result<(), Finding> {
        let (user, topic) = (self.new_name("mover"), self.new_name("checker-moved"));
        let add = format!("acl add --user {user} --operation write --transactional-id {user}");
        self.source().create_topic(&topic, "--partitions 1")?;
        self.source().succeed(&format!("{add} --topic {topic}"))?;
        self.standby().succeed(&format!("mirror wait {MIRROR}"))?;
        self.until_acls_are_synced()?;
        self.standby()
            .succeed(&format!("mirror promote {MIRROR} --topics {topic} --yes"))?;
        self.source().succeed(&format!("{add} --topic * --deny"))?;
        self.until_acls_are_synced()?;
        let needed = [
            ("write", "topic", &*topic),
            ("write", "transactional-id", &*user),
        ];
        let left = allowed(self.standby(), &user, &needed)?;
        judge_within(
            &needed,
            &left,
            Kind::Refused,
            "a producer that has moved has lost rights in its new cluster",
        )?;
        for at in [self.source, self.standby_index()] {
            self.sites[at].delete_topic(&topic)?;
        }
        Ok(())
    }

    /// An administrator is deleted while a controller is down. Then only that controller runs.
    pub fn behind(&mut self) -> Result<(), Finding> {
        let user = self.new_name("former");
        let site = &mut self.sites[LARGE];
        site.create_user(&user, " --role administer")?;
        site.until_healthy()?;
        let behind = site.choose("controller", 1, &mut self.random);
        site.kill(&behind);
        site.change(
            &format!("user delete {user} --yes"),
            "",
            &format!("/v1/users/{user}"),
            false,
        )?;
        site.kill(&site.fleet.names("controller"));
        site.fleet.start_service(&behind[0]);
        let rest = Rest::new(vec![site.fleet.http_address(&behind[0])]).as_user(&site.login(&user));
        let _ = quietly_within(BEHIND_FOR, || rest.get("/v1/topics"));
        let reset =
            json!({"topics": [{"topic": "checker-a"}], "to": "earliest", "create": "consumer"});
        let requests = [
            (Method::GET, "/v1/cluster/backup", None),
            (Method::POST, "/v1/groups/checker-idle/reset", Some(&reset)),
        ];
        for (method, path, body) in requests {
            if rest
                .ask(method.clone(), path, body)
                .is_some_and(|response| response.status < 300)
            {
                let what = format!(
                    "{} has served {method} {path} for a deleted user",
                    behind[0]
                );
                return Err(Finding {
                    kind: Kind::Widened,
                    what,
                });
            }
        }
        site.start();
        Ok(())
    }

    /// Adds an ACL at the source and waits for its copy. By then, the mirror has seen all earlier changes.
    fn until_acls_are_synced(&mut self) -> Result<(), String> {
        let user = self.new_name("marker");
        self.source().succeed(&format!(
            "acl add --user {user} --operation read --topic checker-a"
        ))?;
        let standby = self.standby();
        standby.insist(|| {
            let copied = allowed(standby, &user, &[("read", "topic", "checker-a")])?;
            holds(!copied.is_empty(), "a new ACL is not copied")
        })?;
        standby.until_healthy()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_may_allow_less_than_its_source_but_not_more() {
        let [orders, payroll] = ["orders", "payroll"].map(|name| ("read", "topic", name));
        assert_eq!(
            judge_within(&[orders], &[orders, payroll], Kind::Widened, ""),
            Ok(())
        );
        let found = judge_within(&[orders, payroll], &[orders], Kind::Widened, "more").unwrap_err();
        assert_eq!(found.what, r#"more: [("read", "topic", "payroll")]"#);
    }
}
