//! Members that try to impersonate another member through their names.

use std::fs;
use std::io::BufReader;
use std::net::SocketAddr;
use std::sync::mpsc::Receiver;

use simple_dns::{RCODE, TYPE};
use swim_cluster::Cluster;
use swim_tokio::{NodeId, Swim, TagsBuf};
use tokio::runtime::Runtime;

use crate::discovery::query_dns;
use crate::launch::{
    free_address, json_lines, lines_of, member_address, wait_for_value, wait_until,
};
use crate::machine::{Machine, next};

/// The agents `a` and `db`. Agent `a` serves DNS and runs handlers. The name `db` is also a valid
/// hexadecimal number.
struct Fixture {
    machine: Machine,
    runtime: Runtime,
    seed: String,
    dns: SocketAddr,
    /// The events of `a`.
    events: Receiver<String>,
}

impl Fixture {
    fn new(test: &str) -> Self {
        let mut machine = Machine::new(test);
        let dns = free_address();
        let log = machine.runtime.join("log").display().to_string();
        // Read as a careless script would: without `-r`, and with the default separators.
        let members = format!(
            "member-join,member-leave,member-failed=\
             while read name rest; do echo \"$SERF_EVENT $name\" >>{log}; done"
        );
        let state = format!("state=echo \"$SWIM_STATE_KEY $SWIM_STATE_MEMBER\" >>{log}");
        let dns_text = dns.to_string();
        let args = ["--dns", &dns_text, "--on", &members, "--on", &state, "--handlers-without-key"];
        let (seed, events) = machine.start_and_read("a", &args);
        machine.start("db", &["--join", &seed, "--tag", "is=real"]);
        machine.wait_for_members("a", 2);
        let cluster = Self { machine, runtime: Runtime::new().unwrap(), seed, dns, events };
        cluster.wait_for_handler("member-join db");
        // A new cluster responds with SERVFAIL until it has bootstrapped.
        wait_until(|| cluster.query_member("db") != RCODE::ServerFailure);
        cluster
    }

    /// Starts a member with any name and any ID.
    fn join(&self, name: &str, id: NodeId) -> Cluster {
        let builder = Swim::builder(name).bind(member_address()).seed(&*self.seed);
        self.runtime.block_on(Cluster::builder(builder.id(id)).start()).unwrap()
    }

    fn handled(&self) -> String {
        fs::read_to_string(self.machine.runtime.join("log")).unwrap_or_default()
    }

    #[track_caller]
    fn wait_for_handler(&self, line: &str) {
        wait_for_value(|| self.handled(), |log| log.lines().any(|handled| handled == line));
    }

    /// One field of each line that a command prints at `a`.
    fn field(&self, command: &[&str], field: &str) -> Vec<String> {
        let output = self.machine.output(&[command, &["--json", "--agent", "a"]].concat());
        let lines = json_lines(&output);
        lines.iter().filter_map(|line| line[field].as_str()).map(str::to_owned).collect()
    }

    fn query_member(&self, member: &str) -> RCODE {
        query_dns(self.dns, &format!("{member}.node.swim.internal"), TYPE::A).0
    }

    fn assert_that_db_is_untouched(&self) {
        let handled = self.handled();
        let about_db: Vec<_> = handled.lines().filter(|line| line.ends_with(" db")).collect();
        assert_eq!(about_db, ["member-join db"], "{handled}");
        assert_eq!(self.field(&["why", "db"], "status"), ["alive"]);
        assert_eq!(self.field(&["members", "--name", "db"], "status"), ["alive"]);
        let (_, tags) = query_dns(self.dns, "DB.node.swim.internal", TYPE::TXT);
        let real = format!("{:?}", simple_dns::rdata::TXT::new().with_string("is=real").unwrap());
        assert_eq!(tags, [format!("TXT({real})")]);
    }
}

/// Attack: claiming or imitating another member's name.
#[test]
fn names_that_differ_only_in_case_conflict() {
    let mut cluster = Fixture::new("names-case");
    let bind = member_address().to_string();
    let agent = ["agent", "--name", "DB", "--bind", &bind, "--no-control"];
    let mut duplicate =
        cluster.machine.command(&agent).args(["--join", &cluster.seed]).spawn().unwrap();
    let printed = lines_of(BufReader::new(duplicate.stdout.take().unwrap()));
    let errors = lines_of(BufReader::new(duplicate.stderr.take().unwrap()));
    cluster.machine.agents.push(duplicate);
    wait_until(|| {
        printed.try_iter().chain(errors.try_iter()).any(|line| line.contains("case-insensitive"))
    });
    assert_eq!(cluster.field(&["members"], "name"), ["a", "db"]);
    cluster.assert_that_db_is_untouched();
}

#[test]
fn a_member_with_another_id_is_shown_as_name_and_id() {
    let cluster = Fixture::new("names-id");
    let liar = cluster.join("db", NodeId::new(5));
    cluster.wait_for_handler("member-join db@5");
    assert_eq!(cluster.field(&["members"], "name"), ["a", "db", "db@5"]);
    assert_eq!(cluster.field(&["why", "db@5"], "address"), [liar.address().to_string()]);
    assert_eq!(cluster.field(&["ping", "db"], "name"), ["db"]);
    let own = liar.member(liar.id()).unwrap();
    assert_eq!(own.name(), None);
    assert_eq!(own.to_string(), format!("db@5 at {}", liar.address()));

    cluster.runtime.block_on(liar.entries().set("service/web/80", "80")).unwrap();
    cluster.wait_for_handler("service/web/80 db@5");
    assert_eq!(cluster.field(&["services"], "member"), ["db@5"]);
    assert_eq!(cluster.field(&["state", "db@5"], "name"), ["db@5"]);
    assert!(cluster.field(&["state", "db"], "name").is_empty());
    cluster.runtime.block_on(liar.broadcast_event("deploy", "")).unwrap();
    assert_eq!(next(&cluster.events, "user_event")["from"], "db@5");

    cluster.runtime.block_on(liar.shutdown());
    assert_eq!(next(&cluster.events, "member_dead")["name"], "db@5");
    cluster.wait_for_handler("member-failed db@5");
    assert!(cluster.machine.failure(&["remove", "db", "--agent", "a"], 1).contains("is alive"));
    cluster.assert_that_db_is_untouched();
    cluster.machine.output(&["remove", "db@5", "--agent", "a"]);
}

#[test]
fn a_name_that_is_only_claimed_is_not_in_dns_and_selects_no_member() {
    let cluster = Fixture::new("names-dns");
    // The ID belongs to another name.
    let id = NodeId::from_name("valve");
    let _pump = cluster.join("pump", id);
    cluster.wait_for_handler(&format!("member-join pump@{id}"));
    assert_eq!(cluster.query_member("db"), RCODE::NoError);
    for name in ["pump", "valve"] {
        assert_eq!(cluster.query_member(name), RCODE::NameError, "{name}");
    }
    for (command, reason) in [
        ("why", "no member is named"),
        ("state", "no member is named"),
        ("remove", "no member is named"),
        ("rtt", "no live member"),
        ("ping", "no member was queried"),
    ] {
        let failure = cluster.machine.failure(&[command, "pump", "--agent", "a"], 1);
        assert!(failure.contains(reason), "{command}: {failure}");
    }
}

#[test]
fn no_imitation_of_a_name_reports_the_death_of_its_member() {
    let cluster = Fixture::new("names-imitations");
    let _board = cluster.join("pump", NodeId::new(5));
    cluster.wait_for_handler("member-join pump@5");
    let mut liars = Vec::new();
    for (name, before_id) in
        [("db x", "db_x"), (" db", "_db"), ("d\\b", "d_b"), ("pump@5", "pump_5")]
    {
        let id = NodeId::from_name(name);
        liars.push((cluster.join(name, id), format!("{before_id}@{id}")));
    }
    liars.push((cluster.join("db x", NodeId::new(6)), "db_x@6".to_owned()));
    for (_, shown) in &liars {
        cluster.wait_for_handler(&format!("member-join {shown}"));
    }

    // In hexadecimal, this ID reads like the name of the real member.
    let nameless = cluster.join("x", NodeId::new(0xdb));
    cluster.runtime.block_on(nameless.set_metadata(Vec::new())).unwrap();
    cluster.wait_for_handler("member-join @db");
    liars.push((nameless, "@db".to_owned()));

    let id = NodeId::from_name("honest");
    let renamed = cluster.join("honest", id);
    cluster.wait_for_handler("member-join honest");
    let tags: TagsBuf = TagsBuf::new("db").unwrap();
    cluster.runtime.block_on(renamed.set_metadata(tags.as_bytes().to_vec())).unwrap();
    cluster.wait_for_handler(&format!("member-join db@{id}"));
    liars.push((renamed, format!("db@{id}")));

    for (liar, _) in &liars {
        cluster.runtime.block_on(liar.shutdown());
    }
    for (_, shown) in &liars {
        cluster.wait_for_handler(&format!("member-failed {shown}"));
    }
    assert_eq!(cluster.field(&["members", "--name", "pump@5"], "status"), ["alive"]);
    assert!(!cluster.handled().contains("member-failed pump@5\n"));
    cluster.assert_that_db_is_untouched();
}
