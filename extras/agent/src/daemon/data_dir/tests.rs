mod sequences;

use clap::Parser;
use swim_tokio::{NodeId, TagsBuf};

use super::*;
use crate::daemon::services::SavedServices;
use crate::daemon::{Configured, SavedData};

const BIND: &str = "0.0.0.0:7946";
/// The files of the agent `a`, as commit 9fcb9391 wrote them.
const STORED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/stored/9fcb9391");
/// The files of an agent that is named after its host `lab`, as commit 48e5ca09 wrote them.
const STORED_WITH_OWNER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/stored/48e5ca09");
const STORED_KINDS: [FileKind; 5] = {
    use FileKind::*;
    [Tags, Entries, Services, Maintenance, Reports]
};

#[derive(Parser)]
struct Cli {
    #[command(flatten)]
    args: DataDirArgs,
}

struct Directory(PathBuf);

impl Directory {
    fn new(test: &str) -> Self {
        let path = std::env::temp_dir().join(format!("swim-data-{test}-{}", std::process::id()));
        fs::create_dir_all(&path).unwrap();
        Self(path)
    }

    fn stored(test: &str) -> Self {
        Self::copy_of(STORED, test)
    }

    fn copy_of(source: &str, test: &str) -> Self {
        let directory = Self::new(test);
        for file in fs::read_dir(source).unwrap().flatten() {
            fs::copy(file.path(), directory.0.join(file.file_name())).unwrap();
        }
        directory
    }

    fn file(&self, name: &str, kind: FileKind) -> PathBuf {
        self.0.join(format!("{}.{kind}", NodeId::from_name(name)))
    }

    async fn open(&self, name: &str, is_host_name: bool) -> Result<DataDir, CliError> {
        open(&self.0, &agent(name, is_host_name, BIND)).await
    }

    /// Opens the directory that `agent` gets if this is the base of the default directories.
    async fn open_default(&self, agent: Owner) -> Result<DataDir, CliError> {
        open(&default_location::choose(&self.0, &agent)?.unwrap(), &agent).await
    }

    /// Runs an agent that is named after its host, and returns the tags that it finds.
    async fn run_on_host(&self, host: &str, new_tag: &str) -> Vec<String> {
        add_tag(&self.open(host, true).await.unwrap(), new_tag).await
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn agent(name: &str, is_host_name: bool, bind: &str) -> Owner {
    Owner::new(name, is_host_name, bind.parse().unwrap(), ClusterIdentity::default())
}

async fn open(directory: &Path, agent: &Owner) -> Result<DataDir, CliError> {
    Cli::parse_from(["swim", "--data-dir", directory.to_str().unwrap()]).args.open(agent).await
}

async fn add_tag(data_dir: &DataDir, tag: &str) -> Vec<String> {
    let mut tags: BTreeMap<String, String> = data_dir.read(FileKind::Tags).unwrap();
    let found = tags.keys().cloned().collect();
    tags.insert(tag.to_owned(), String::new());
    data_dir.clone().write(move |it| it.replace(FileKind::Tags, &tags)).await.unwrap();
    data_dir.release().await;
    found
}

async fn load(data_dir: &DataDir) -> Result<SavedData, CliError> {
    let tags = &TagsBuf::new("a").unwrap();
    SavedData::load(data_dir, Configured { tags, state: &[], services: &[], seeds: &[] }).await
}

#[tokio::test]
async fn a_file_that_is_cut_or_garbled_anywhere_is_refused_and_stays_as_it_is() {
    let directory = Directory::stored("cut");
    let data_dir = directory.open("a", false).await.unwrap();
    let mut rng = fastrand::Rng::with_seed(1);
    for kind in STORED_KINDS {
        let path = directory.file("a", kind);
        let whole = fs::read(&path).unwrap();
        let len = whole.trim_ascii_end().len();
        let cut = (0..len).map(|len| whole[..len].to_vec());
        // JSON allows no raw control character, as a power failure leaves them.
        let garbled = (0..200).map(|_| {
            let (mut bytes, start) = (whole.clone(), rng.usize(..len));
            bytes[start..rng.usize(start + 1..=len)].fill(rng.u8(..8));
            bytes
        });
        for bytes in cut.chain(garbled) {
            fs::write(&path, &bytes).unwrap();
            let error = load(&data_dir).await.err().expect("refused").to_string();
            assert!(error.contains(path.to_str().unwrap()) && error.contains("damaged"), "{error}");
            assert_eq!(fs::read(&path).unwrap(), bytes);
        }
        // An editor may add a byte order mark to the repaired file.
        fs::write(&path, ["\u{feff}".as_bytes(), &whole].concat()).unwrap();
        assert!(load(&data_dir).await.is_ok());
    }
}

#[tokio::test]
async fn a_file_of_a_later_version_or_past_the_size_limit_is_refused_for_that_reason() {
    let directory = Directory::stored("later");
    let data_dir = directory.open("a", false).await.unwrap();
    for kind in STORED_KINDS {
        let path = directory.file("a", kind);
        fs::write(&path, format!("swim-{kind} 2\n{{}}")).unwrap();
        let error = load(&data_dir).await.err().unwrap().to_string();
        assert!(error.contains("format version 2"), "{error}");
        fs::File::create(&path).unwrap().set_len(saved_file::MAX_JSON_LEN + 1).unwrap();
        let error = load(&data_dir).await.err().unwrap().to_string();
        assert!(error.contains("larger than"), "{error}");
        fs::remove_file(path).unwrap();
    }
}

#[tokio::test]
async fn a_rollback_finds_the_bytes_that_it_wrote() {
    let directory = Directory::stored("rollback");
    let data_dir = directory.open("a", false).await.unwrap();
    let SavedData { all_tags, entries, services, .. } = load(&data_dir).await.unwrap();
    let (entries, reports) = (entries.values().clone(), services.reports.values().clone());
    let tags = all_tags.as_tags().iter().map(|(key, value)| (key.to_owned(), value.to_owned()));
    let (tags, changes) = (BTreeMap::from_iter(tags), services.changes);
    let written = data_dir.write(move |directory| {
        directory.replace(FileKind::Tags, &tags)?;
        directory.replace(FileKind::Entries, &entries)?;
        directory.replace(FileKind::Services, &changes.registered)?;
        directory.replace(FileKind::Maintenance, &changes.maintenance)?;
        directory.replace(FileKind::Reports, &reports)
    });
    written.await.unwrap();
    for kind in STORED_KINDS {
        let path = directory.file("a", kind);
        let stored = fs::read_to_string(Path::new(STORED).join(path.file_name().unwrap()));
        assert_eq!(fs::read_to_string(path).unwrap(), stored.unwrap());
    }
}

#[tokio::test]
async fn a_service_stays_in_maintenance_if_its_renaming_is_interrupted() {
    let (old, new) = ("service/db/db-main", "service/sql/db-main");
    for failing in [FileKind::Services, FileKind::Maintenance] {
        let directory = Directory::stored("renaming");
        let data_dir = directory.open("a", false).await.unwrap();
        let mut saved = SavedServices::load(&data_dir, &[]).await.unwrap();
        let mut service = saved.changes.registered.get(old).unwrap().clone();
        saved.changes.registered.remove(old);
        service.name = "sql".into();
        saved.changes.registered.insert(new.into(), service);
        let maintenance = saved.changes.maintenance.get(old).unwrap().clone();
        saved.changes.maintenance.remove(old);
        saved.changes.maintenance.insert(new.into(), maintenance);
        let temporary = directory.file("a", failing).with_extension(format!("{failing}.new"));
        fs::create_dir(temporary).unwrap();
        assert!(saved.save().await.is_err());

        let found = SavedServices::load(&data_dir, &[]).await.unwrap().changes;
        assert!(found.registered.contains_key(old) && found.maintenance.contains_key(old));
    }
}

#[tokio::test]
async fn the_changes_follow_a_host_with_a_fixed_address_through_its_names() {
    let directory = Directory::new("renamed");
    let open = async |host| open(&directory.0, &agent(host, true, "10.0.0.1:1")).await.unwrap();
    for (count, host) in ["one", "two", "one", "one", "three", "four", "two"].iter().enumerate() {
        assert_eq!(add_tag(&open(host).await, &count.to_string()).await.len(), count);
        // A start that fails has opened the directory, but has not claimed it.
        drop(open("two").await);
    }
}

#[tokio::test]
async fn a_released_owner_file_is_written_back_unchanged_and_leads_a_renamed_host_to_its_data() {
    let directory = Directory::copy_of(STORED_WITH_OWNER, "released-owner");
    let path = directory.file("lab", FileKind::Owner);
    let stored = fs::read(&path).unwrap();
    let owner: Owner = files::read(&path).unwrap().unwrap();
    files::write(&path, &owner).unwrap();
    assert_eq!(fs::read(&path).unwrap(), stored);

    let renamed = Owner { name: "renamed".into(), ..owner };
    assert_eq!(add_tag(&open(&directory.0, &renamed).await.unwrap(), "new").await, ["n"]);
}

#[tokio::test]
async fn a_move_that_a_crash_has_interrupted_is_completed() {
    let directory = Directory::stored("interrupted");
    let former_id = Some(NodeId::from_name("a").to_string());
    let moving = Owner { former_id, ..agent("new", true, BIND) };
    files::write(&directory.file("new", FileKind::Owner), &moving).unwrap();
    fs::rename(directory.file("a", FileKind::Tags), directory.file("new", FileKind::Tags)).unwrap();
    let data_dir = directory.open("new", true).await.unwrap();
    let saved = load(&data_dir).await.unwrap();
    assert_eq!(saved.all_tags.as_tags().get("role"), Some("db"));
    assert_eq!(saved.services.changes.maintenance.keys().count(), 2);
    data_dir.claim().await.unwrap();
    assert!(STORED_KINDS.iter().all(|&kind| directory.file("new", kind).exists()));
}

#[tokio::test]
async fn a_start_that_fails_leaves_no_record() {
    let directory = Directory::new("failed");
    directory.run_on_host("one", "one").await;
    let count = fs::read_dir(&directory.0).unwrap().count();
    for failing in [agent("one", false, "10.0.0.1:1"), agent("two", true, BIND)] {
        drop(open(&directory.0, &failing).await.unwrap());
    }
    assert_eq!(fs::read_dir(&directory.0).unwrap().count(), count);
    assert_eq!(directory.run_on_host("three", "three").await, ["one"]);
}

#[tokio::test]
async fn a_renamed_host_waits_for_its_previous_process() {
    let directory = Directory::new("overlap");
    directory.run_on_host("one", "one").await;
    let running = directory.open("one", true).await.unwrap();
    let error = directory.open("two", true).await.err().unwrap().to_string();
    assert!(error.contains(r#""one""#) && error.contains("in use"), "{error}");
    let exit = async {
        tokio::task::yield_now().await;
        running.release().await;
    };
    assert_eq!(tokio::join!(directory.run_on_host("two", "two"), exit).0, ["one"]);
}

#[tokio::test]
async fn files_that_may_belong_to_another_agent_are_not_taken_over() {
    let directory = Directory::new("shared");
    add_tag(&directory.open("named", false).await.unwrap(), "named").await;
    assert!(directory.run_on_host("one", "one").await.is_empty());
    let remote = Owner { machine_id: "other".into(), ..agent("two", true, BIND) };
    let error = open(&directory.0, &remote).await.err().unwrap().to_string();
    assert!(error.contains(r#""one""#) && error.contains("--name"), "{error}");
    // In a home directory that several machines mount, each agent starts afresh.
    assert!(remote.find_previous_run(&directory.0).unwrap().is_none());
    assert!(remote.check_first_start(&directory.0, true).is_ok());

    let without_owner = Directory::stored("without-owner");
    let error = without_owner.open("one", true).await.err().unwrap().to_string();
    assert!(error.contains("an unknown name"), "{error}");
    assert!(agent("one", true, BIND).check_first_start(&without_owner.0, true).is_err());
    // This agent has run here before, so the other files are not its own.
    fs::write(without_owner.file("one", FileKind::State), "").unwrap();
    assert!(without_owner.run_on_host("one", "one").await.is_empty());
}

#[tokio::test]
async fn agents_that_are_named_after_their_host_keep_their_own_default_directories() {
    let base = Directory::new("default");
    let open = async |host, bind| base.open_default(agent(host, true, bind)).await;
    let run = async |host, bind, tag| add_tag(&open(host, bind).await.unwrap(), tag).await;
    assert!(run("host", "10.0.0.1:1", "first").await.is_empty());
    assert!(run("host", "10.0.0.1:2", "second").await.is_empty());
    let running = open("host", "10.0.0.1:1").await.unwrap();
    assert!(run("host", "10.0.0.2:1", "third").await.is_empty());
    // This start fails, because the first agent still has the port.
    drop(open("host", "0.0.0.0:1").await.unwrap());
    drop(running);

    let error = open("host", "0.0.0.0:1").await.err().unwrap().to_string();
    assert!(error.contains("10.0.0.1:1") && error.contains("10.0.0.2:1"), "{error}");
    assert_eq!(run("host", "10.9.9.9:2", "second").await, ["second"]);
    for (bind, tag) in [("10.0.0.2:1", "third"), ("10.9.9.9:2", "second"), ("10.0.0.1:1", "first")]
    {
        assert_eq!(run("renamed", bind, tag).await, [tag]);
    }
}

#[tokio::test]
async fn a_named_agent_keeps_its_default_directory_as_long_as_its_label() {
    let base = Directory::new("named");
    let run = async |bind, label: &str| {
        let agent = Owner { cluster: cluster(label, &[]), ..agent("a", false, bind) };
        add_tag(&base.open_default(agent).await.unwrap(), label).await
    };
    assert!(run("0.0.0.0:1", "prod").await.is_empty());
    assert!(run("0.0.0.0:2", "staging").await.is_empty());
    assert_eq!(run("0.0.0.0:3", "prod").await, ["prod"]);
    assert!(run("0.0.0.0:2", "test").await.is_empty());
    assert_eq!(run("0.0.0.0:2", "staging").await, ["staging"]);
}

fn cluster(label: &str, key_ids: &[&str]) -> ClusterIdentity {
    let ids = key_ids.iter().map(|&id| id.to_owned()).collect();
    let keys = Some(AcceptedKeys { ids, accepts_cleartext: key_ids.is_empty() });
    ClusterIdentity { label: label.into(), also_accept_label: None, keys }
}

#[tokio::test]
async fn the_files_follow_a_rotation_of_keys_in_a_running_agent_and_no_other_key() {
    let directory = Directory::new("rotation");
    let open = async |key| {
        let agent = Owner { cluster: cluster("", &[key]), ..agent("a", false, BIND) };
        open(&directory.0, &agent).await.unwrap()
    };
    let running = open("old").await;
    running.record_key_ids(vec!["old".into(), "new".into()]).await.unwrap();
    running.record_key_ids(vec!["new".into()]).await.unwrap();
    running.record_key_ids(vec!["mistake".into()]).await.unwrap();
    add_tag(&running, "first").await;
    assert!(add_tag(&open("old").await, "other").await.is_empty());
    assert_eq!(add_tag(&open("new").await, "first").await, ["first"]);
}

#[tokio::test]
async fn files_without_their_owner_file_belong_to_the_next_cluster() {
    let directory = Directory::new("adopted");
    let open = async |key| {
        let agent = Owner { cluster: cluster("", &[key]), ..agent("a", false, BIND) };
        open(&directory.0, &agent).await.unwrap()
    };
    add_tag(&open("old").await, "first").await;
    open("new").await.claim().await.unwrap();
    fs::remove_file(directory.file("a", FileKind::Owner)).unwrap();
    assert_eq!(add_tag(&open("new").await, "second").await, ["first"]);
}

#[tokio::test]
async fn a_host_that_may_be_a_second_one_gets_a_copy() {
    let directory = Directory::new("copied");
    directory.run_on_host("db", "db").await;
    assert_eq!(directory.run_on_host("web", "web").await, ["db"]);
    assert_eq!(directory.run_on_host("container", "container").await, ["db", "web"]);
    // The clock of some file systems has steps of 10 ms.
    tokio::time::sleep(Duration::from_millis(20)).await;
    assert_eq!(directory.run_on_host("db", "again").await, ["db"]);
    assert_eq!(directory.run_on_host("next", "next").await, ["again", "db"]);
}

#[tokio::test]
async fn a_configured_service_stays_in_maintenance_under_a_new_name() {
    let directory = Directory::stored("configured");
    let data_dir = directory.open("a", false).await.unwrap();
    let configured = ["sql:1 id=db-main".parse().unwrap(), "other:8080".parse().unwrap()];
    let saved = SavedServices::load(&data_dir, &configured).await.unwrap();
    let keys: Vec<_> = saved.changes.maintenance.keys().collect();
    assert_eq!(keys, ["service/configured/8080", "service/sql/db-main"]);
}

#[tokio::test]
async fn files_that_a_user_has_moved_belong_to_the_agent_in_their_new_place() {
    let base = Directory::new("moved");
    let run =
        async |bind| add_tag(&base.open_default(agent("a", true, bind)).await.unwrap(), "a").await;
    run("0.0.0.0:1").await;
    base.open_default(agent("a", true, "0.0.0.0:2")).await.unwrap().claim().await.unwrap();
    for file in fs::read_dir(&base.0).unwrap().flatten().filter(|file| file.path().is_file()) {
        fs::rename(file.path(), base.0.join("port-2").join(file.file_name())).unwrap();
    }
    assert_eq!(run("0.0.0.0:2").await, ["a"]);
}
