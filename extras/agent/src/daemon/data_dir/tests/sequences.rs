//! Starts agents on one directory with any sequence of labels, keys, names and addresses.

use std::collections::BTreeSet;

use proptest::prelude::*;
use proptest::sample::select;

use super::*;

/// The settings of a run. A name that starts with `host` is that of the host.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Settings {
    name: &'static str,
    bind: &'static str,
    /// The own label comes first.
    labels: &'static str,
    /// A letter for each key, and `-` if the agent accepts cleartext.
    keys: &'static str,
}

/// A run that has started, and the tags that it had at its end.
struct Run(Settings, BTreeSet<String>);

fn settings() -> impl Strategy<Value = Settings> {
    let names = select(&["host-1", "host-2", "host-3", "named"]);
    let binds = select(&[BIND, BIND, "10.0.0.1:7946", "10.0.0.2:7946", "10.0.0.1:7947"]);
    let labels = select(&["a", "a", "a", "b", "ab", "ba"]);
    let keys = select(&["K", "K", "K", "L", "KL", "-", "K-"]);
    (names, binds, labels, keys).prop_map(|(name, bind, labels, keys)| Settings {
        name,
        bind,
        labels,
        keys,
    })
}

impl Settings {
    fn is_host(self) -> bool {
        self.name.starts_with("host")
    }

    fn owner(self) -> Owner {
        let ids = self.keys.matches(char::is_alphabetic).map(str::to_owned).collect();
        let (label, other) = self.labels.split_at(1);
        let cluster = ClusterIdentity {
            label: label.into(),
            also_accept_label: (!other.is_empty()).then(|| other.into()),
            keys: Some(AcceptedKeys { ids, accepts_cleartext: self.keys.contains('-') }),
        };
        Owner { cluster, ..agent(self.name, self.is_host(), self.bind) }
    }

    fn may_continue_from(self, earlier: Self) -> bool {
        let overlap = |ours: &str, theirs: &str| ours.chars().any(|it| theirs.contains(it));
        let may_be_renamed = self.is_host() && earlier.is_host() && self.bind == earlier.bind;
        overlap(self.labels, earlier.labels)
            && overlap(self.keys, earlier.keys)
            && (self.name == earlier.name || may_be_renamed)
    }
}

fn all_files(directory: &Path) -> BTreeMap<PathBuf, String> {
    let paths = fs::read_dir(directory).unwrap().map(|file| file.unwrap().path());
    let read = |path: PathBuf| match path.is_dir() {
        true => all_files(&path),
        false => [(path.clone(), fs::read_to_string(path).unwrap())].into(),
    };
    paths.flat_map(read).collect()
}

async fn check(sequence: &[Settings], is_default: bool) {
    let directory = Directory::new(&format!("sequence-{is_default}"));
    let mut runs = Vec::<Run>::new();
    for (number, &settings) in sequence.iter().enumerate() {
        let before = all_files(&directory.0);
        let chosen = match is_default {
            true => default_location::choose(&directory.0, &settings.owner()),
            false => Ok(Some(directory.0.clone())),
        };
        let opened = match chosen {
            Ok(Some(chosen)) => open(&chosen, &settings.owner()).await.ok(),
            _ => None,
        };
        let Some(data_dir) = opened else {
            assert_eq!(all_files(&directory.0), before, "a refusal changes nothing");
            assert!(runs.last().is_none_or(|last| last.0 != settings), "a restart is refused");
            continue;
        };
        let own_tag = format!("tag-{number}");
        let mut tags = BTreeSet::from_iter(add_tag(&data_dir, &own_tag).await);
        let is_source = |run: &Run| run.1 == tags && settings.may_continue_from(run.0);
        assert!(tags.is_empty() || runs.iter().any(is_source), "run {number} has foreign {tags:?}");
        // The same settings find their changes, unless another run has continued from them.
        if let Some(index) = runs.iter().rposition(|run| run.0 == settings)
            && !runs[index + 1..].iter().any(|run| run.1.is_superset(&runs[index].1))
        {
            assert_eq!(tags, runs[index].1, "run {number} has lost changes");
        }
        tags.insert(own_tag);
        runs.push(Run(settings, tags));
        let files = String::from_iter(all_files(&directory.0).into_values());
        assert!(runs.iter().flat_map(|run| &run.1).all(|tag| files.contains(&format!("{tag:?}"))));
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        failure_persistence: None,
        ..ProptestConfig::with_cases(64)
    })]

    #[test]
    fn no_change_is_lost_or_reaches_another_cluster_or_host(
        pool in prop::collection::vec(settings(), 2..6),
        picks in prop::collection::vec(any::<prop::sample::Index>(), 2..12),
        is_default: bool,
    ) {
        let sequence = Vec::from_iter(picks.iter().map(|pick| *pick.get(&pool)));
        crate::runtime::single_threaded_runtime().unwrap().block_on(check(&sequence, is_default));
    }
}
