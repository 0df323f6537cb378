//! The steps in which controllers lose, damage or regain their past, with the remedies of docs/controllers.md.

use std::path::{Path, PathBuf};

use chronik_fuzz::Random;

use super::Finding;
use super::episode::{Episode, LARGE, MIRROR, RETENTION_MS};
use super::site::{HELD, Site, UNNOTICED};
use crate::checker::mistakes::damage::{flip_bit, often_among_last, zero_block};
use crate::wait::{holds, measure_over, quietly_within};

impl Episode<'_> {
    /// The controllers' disks are lost, in the large cluster often with that of a broker.
    pub fn restore(&mut self) -> Result<(), Finding> {
        let at = self.any_site();
        self.add_plain_topic()?;
        self.catch_up()?;
        let site = &mut self.sites[at];
        if at == LARGE && self.random.below(2) == 0 {
            site.hold_still()?;
            let broker = site.choose("broker", 1, &mut self.random);
            (self.say)(&format!("  {broker:?} loses its disk too"));
            site.kill(&site.fleet.names("controller"));
            site.kill(&broker);
            site.set_aside(&broker[0])?;
        }
        self.restore_any_backup(at).map(drop)
    }

    /// After a restore, one or two controllers start on their folders from before it. The operator undoes that.
    pub fn returning(&mut self) -> Result<(), Finding> {
        let lost = self.restore_any_backup(LARGE)?;
        self.add_plain_topic()?;
        self.catch_up()?;
        let (site, count) = (&mut self.sites[LARGE], 1 + self.random.index(2));
        let (names, mut own) = (
            site.choose("controller", count, &mut self.random),
            Vec::new(),
        );
        (self.say)(&format!("  {names:?} return"));
        site.kill(&names);
        for (name, folder) in lost.iter().filter(|(name, _)| names.contains(name)) {
            own.push((name, site.set_aside(name)?));
            site.fleet.put_back(name, folder)?;
        }
        self.start_and_watch(LARGE)?;
        let site = &mut self.sites[LARGE];
        site.kill(&names);
        for (name, folder) in own {
            site.set_aside(name)?;
            site.fleet.put_back(name, &folder)?;
        }
        site.start();
        Ok(())
    }

    /// All controllers are set back to snapshots of their volumes. The operator restores them.
    pub fn snapshots(&mut self) -> Result<(), Finding> {
        let at = self.any_site();
        let site = &mut self.sites[at];
        let names = site.fleet.names("controller");
        let copies = site.copy_folders(&names)?;
        self.add_plain_topic()?;
        self.catch_up()?;
        let site = &mut self.sites[at];
        site.kill(&names);
        for (name, copy) in names.iter().zip(&copies) {
            site.set_aside(name)?;
            site.fleet.put_back(name, copy)?;
        }
        self.start_and_watch(at)?;
        self.restore_any_backup(at).map(drop)
    }

    /// A file of one controller is damaged. If that controller exits or disagrees, the operator starts it empty.
    pub fn damage(&mut self) -> Result<(), Finding> {
        let site = &mut self.sites[LARGE];
        let names = site.choose("controller", 1, &mut self.random);
        let name = &names[0];
        if self.random.below(2) == 0 {
            site.fleet.terminate(HELD, name);
            site.fleet.wait_for_end(name);
        }
        site.kill(&names);
        let hit = damage_database(&site.fleet.data_of(name), &mut self.random);
        (self.say)(&format!(
            "  {}",
            hit.map_err(|error| format!("cannot damage {name}: {error}"))?
        ));
        let mut is_refused = site.fleet.refusal_to_start(name)?.is_some();
        if !is_refused {
            self.start_and_watch(LARGE)?;
            let health = self.sites[LARGE].health();
            is_refused = health
                .is_err_and(|(kinds, _)| kinds.iter().any(|kind| kind == "controllers-disagree"));
        }
        if is_refused {
            let site = &mut self.sites[LARGE];
            site.kill(&names);
            site.set_aside(name)?;
            site.start();
        }
        Ok(())
    }

    /// Starts services that may be broken, gives the cluster time to look healthy, and judges that word.
    fn start_and_watch(&mut self, at: usize) -> Result<(), Finding> {
        let site = &mut self.sites[at];
        site.start();
        let _ = quietly_within(UNNOTICED, || {
            site.health().inspect_err(|_| measure_over(UNNOTICED / 8))
        });
        self.expect_true_health(at)
    }

    /// Follows the manual's restore to its end. Returns the controllers' folders from before it.
    fn restore_any_backup(&mut self, at: usize) -> Result<Vec<(String, PathBuf)>, Finding> {
        let site = &mut self.sites[at];
        let backup = site.backups[self.random.index(site.backups.len())].clone();
        (self.say)(&format!("  restoring {}", backup.display()));
        let (names, mut lost) = (site.fleet.names("controller"), Vec::new());
        site.kill(&names);
        for name in names {
            let folder = site.set_aside(&name)?;
            let restored = site.fleet.restore_folder(&name, &backup);
            holds(restored.success, restored.stderr)?;
            lost.push((name, folder));
        }
        site.start();
        for id in 1..=site.fleet.names("broker").len() {
            site.insist(|| {
                let broker = site.fleet.rest().get(&format!("/v1/brokers/{id}"))?;
                holds(
                    broker["fenced"] == false,
                    format!("not registered again: {broker}"),
                )
            })?;
        }
        measure_over(UNNOTICED / 2);
        self.jolt();
        recover(&self.sites[at])?;
        if at == self.source {
            // The copies of topics that were out of service may have failed meanwhile.
            let standby = self.standby();
            standby.insist(|| {
                let waited = standby.run(&format!("mirror wait {MIRROR}"));
                if !waited.success {
                    standby.run(&format!("mirror alter {MIRROR} --retry"));
                }
                holds(waited.success, waited.stderr)
            })?;
        }
        self.sites[1 - at].until_healthy()?;
        Ok(lost)
    }
}

fn recover(site: &Site) -> Result<(), String> {
    let commands = [
        ("topics-forgotten", "topic recover --all --yes"),
        ("groups-forgotten", "group recover --all --yes"),
    ];
    for (_, line) in commands {
        site.succeed(line)?;
    }
    site.until_mended(|problems| {
        for (_, line) in commands
            .iter()
            .filter(|(kind, _)| problems.iter().any(|it| it == kind))
        {
            site.run(line);
        }
        site.delete_kept_logs(problems);
    })
}

/// Most bytes of a database are never read. So half of the time, this flips a bit wherever a config's value is stored.
fn damage_database(folder: &Path, random: &mut Random) -> std::io::Result<String> {
    let mut files = Vec::new();
    for name in ["controller.db", "controller.db-wal"] {
        let bytes = std::fs::read(folder.join(name)).unwrap_or_default();
        if !bytes.is_empty() {
            files.push((folder.join(name), bytes));
        }
    }
    let hit = if random.below(2) == 0 {
        let value = RETENTION_MS.as_bytes();
        for (_, bytes) in &mut files {
            for position in 0..bytes.len() {
                if bytes[position..].starts_with(value) {
                    bytes[position] ^= 1;
                }
            }
        }
        format!(
            "a bit of each {RETENTION_MS} is flipped in {}",
            folder.display()
        )
    } else {
        let chosen = random.index(files.len());
        let (file, bytes) = &mut files[chosen];
        let position = often_among_last(1 << 14, bytes.len(), random);
        [flip_bit, zero_block][random.index(2)](bytes, position);
        format!("{} is damaged at {position}", file.display())
    };
    files
        .into_iter()
        .try_for_each(|(file, bytes)| std::fs::write(file, bytes))?;
    Ok(hit)
}
