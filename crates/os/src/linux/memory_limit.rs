//! Finds how much memory this process may use: the least of the machine's memory and the limits of its cgroups.
//!
//! Invariant: a file that is missing or cannot be parsed means no limit, never an error.

use std::path::Path;

/// Those of cgroup v2, and that of v1. Above `memory.high`, the kernel slows a process down severely.
const LIMIT_FILES: [&str; 3] = ["memory.max", "memory.high", "memory.limit_in_bytes"];
/// With cgroup v1, this includes the limits of parents that a container cannot see.
const INHERITED_LIMIT: &str = "hierarchical_memory_limit ";

/// `root` is the root of the file system.
pub fn read(root: &Path) -> Option<usize> {
    let groups = text(&root.join("proc/self/cgroup"));
    let mounts = text(&root.join("proc/self/mountinfo"));
    let machine = kibibytes(&text(&root.join("proc/meminfo")), "MemTotal:");
    mounts
        .lines()
        .filter_map(|mount| limit_in(root, mount, &groups))
        .chain(machine)
        .min()
}

/// A size of `/proc/self/status`, in bytes.
pub fn own_status(label: &str) -> Option<usize> {
    kibibytes(&text(Path::new("/proc/self/status")), label)
}

/// The least limit of the process's group and its parents, if `mount` is that of a hierarchy with limits.
fn limit_in(root: &Path, mount: &str, groups: &str) -> Option<usize> {
    let (mount_fields, kind) = mount.split_once(" - ")?;
    let has = |list: &str, wanted: &str| list.split(',').any(|one| one == wanted);
    let controller = match kind.split(' ').next()? {
        "cgroup2" => "",
        "cgroup" if has(kind.rsplit(' ').next()?, "memory") => "memory",
        _ => return None,
    };
    let group = groups.lines().find_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        has(controllers, controller).then_some(Path::new(path))
    })?;
    let mut paths = mount_fields
        .split(' ')
        .skip(3)
        .map(|path| path.replace("\\040", " ").replace("\\134", "\\"));
    // A container often has only its own group mounted.
    let below = group.strip_prefix(paths.next()?).ok()?;
    let top = root.join(paths.next()?.trim_start_matches('/'));
    let inherited = number(&text(&top.join(below).join("memory.stat")), INHERITED_LIMIT);
    let files = below
        .ancestors()
        .flat_map(|group| LIMIT_FILES.map(|name| top.join(group).join(name)));
    files
        .filter_map(|file| number(&text(&file), ""))
        .chain(inherited)
        .min()
}

fn text(file: &Path) -> String {
    String::from_utf8_lossy(&std::fs::read(file).unwrap_or_default()).into_owned()
}

fn number(text: &str, label: &str) -> Option<usize> {
    let rest = text.lines().find_map(|line| line.strip_prefix(label))?;
    rest.split_whitespace().next()?.parse().ok()
}

fn kibibytes(text: &str, label: &str) -> Option<usize> {
    number(text, label)?.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MACHINE: usize = 8 * 1024;
    const V2: &str = "30 25 0:26 / /cg rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate";
    const V1: &str = "31 25 0:27 / /cg rw - cgroup cgroup rw,cpu,memory";

    fn limit(mounts: &str, groups: &str, files: &[(&str, &str)]) -> usize {
        let root = tempfile::tempdir().unwrap();
        let system = [
            ("proc/meminfo", "MemTotal:    8 kB\nMemFree: 1 kB"),
            ("proc/self/mountinfo", mounts),
            ("proc/self/cgroup", groups),
        ];
        for (name, text) in system.iter().chain(files) {
            let file = root.path().join(name);
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, format!("{text}\n")).unwrap();
        }
        read(root.path()).unwrap()
    }

    #[test]
    fn the_least_limit_of_nested_groups_counts() {
        let files = [
            ("cg/pod/memory.max", "700"),
            ("cg/pod/a:b/memory.max", "max"),
            ("cg/pod/c/memory.max", "900"),
            ("cg/pod/d/memory.high", "500"),
        ];
        for (group, expected) in [
            ("0::/pod/a:b", 700),
            ("0::/pod/c", 700),
            ("0::/pod/d", 500),
            ("0::/", MACHINE),
        ] {
            assert_eq!(limit(V2, group, &files), expected, "{group}");
        }
        assert_eq!(limit(V2, "0::/", &[("cg/memory.max", "300")]), 300);
    }

    #[test]
    fn version_1_works_beside_version_2_and_with_only_the_own_group_mounted() {
        let groups = "5:pids:/other\n4:cpu,memory:/a\\x2db\n0::/";
        let both = format!("{}\n{V1}", V2.replace("/cg", "/unified"));
        assert_eq!(
            limit(
                &both,
                groups,
                &[("cg/a\\x2db/memory.limit_in_bytes", "600")]
            ),
            600
        );
        let own = V1.replace(" / ", " /a\\134x2db ");
        let unlimited = ("cg/memory.limit_in_bytes", "9223372036854771712");
        assert_eq!(limit(&own, groups, &[unlimited]), MACHINE);
        let parent = ("cg/memory.stat", "rss 1\nhierarchical_memory_limit 400");
        assert_eq!(limit(&own, groups, &[unlimited, parent]), 400);
    }

    #[test]
    fn what_cannot_be_parsed_is_no_limit() {
        for end in 0..=V2.len() {
            assert_eq!(
                limit(&V2[..end], "\n:\n0::/", &[("cg/memory.max", "-1")]),
                MACHINE
            );
        }
        assert_eq!(read(tempfile::tempdir().unwrap().path()), None);
    }
}
