//! Service availability: maintenance, shared ports, and restarts.

use std::io::BufReader;

use super::*;
use crate::launch::lines_of;

/// Returns why an agent considers the only instance of a service unhealthy, or `None` if it is
/// healthy.
fn failing(machine: &Machine, agent: &str, service: &str) -> Option<String> {
    let listed = services(machine, agent);
    let found: Vec<_> = listed.iter().filter(|it| it["service"] == service).collect();
    assert!(found.len() <= 1, "{found:?}");
    match found.first() {
        Some(found) => found["failing"].as_str().map(str::to_owned),
        None => Some("absent".to_owned()),
    }
}

fn wait_for(machine: &Machine, agent: &str, service: &str, reason: Option<&str>) {
    let is_reached = || match (failing(machine, agent, service), reason) {
        (None, None) => true,
        (Some(present), Some(reason)) => present.contains(reason),
        _ => false,
    };
    wait_until(is_reached);
}

/// Sites behind one reverse proxy share a port, for example.
#[test]
fn a_new_service_on_a_shared_port_causes_a_warning_and_takes_no_other_service_out() {
    let mut machine = Machine::new("shared-port");
    machine.start("a", &[]);
    let log = lines_of(BufReader::new(machine.agents[0].stderr.take().unwrap()));
    let proxy = TcpListener::bind(member_address()).unwrap();
    let address = proxy.local_addr().unwrap();
    let add = |name: &str| machine.output(&["service", "add", &format!("{name}:{address}")]);
    add("wiki");
    drop(proxy);
    wait_for(&machine, "a", "wiki", Some("refused"));
    add("shop");
    while !log.recv_timeout(TIMEOUT).unwrap().contains("port of the failing service wiki") {}
    let _proxy = TcpListener::bind(address).unwrap();
    add("charts");
    for service in ["wiki", "shop", "charts"] {
        wait_for(&machine, "a", service, None);
    }
}

#[cfg(target_os = "linux")]
#[test]
fn running_out_of_file_descriptors_does_not_mark_services_unhealthy() {
    use rustix::process::{Resource, Rlimit, getrlimit, prlimit};
    let mut machine = Machine::new("no-files");
    let server = free_address();
    let program = TcpListener::bind(member_address()).unwrap();
    let port = program.local_addr().unwrap().port();
    let checks = ["", &format!("tcp=localhost:{port}"), "script=true"]
        .map(|kind| format!("check=c{} interval=200ms {kind}", kind.len()));
    let web = format!("web:{port} {}", checks.join(" "));
    machine.start("a", &["--service", &web, "--dns", &server.to_string()]);
    let log = lines_of(BufReader::new(machine.agents[0].stderr.take().unwrap()));
    let instances = || query_dns(server, "web.service.swim.internal", TYPE::SRV).1.len();
    wait_until(|| instances() == 1);

    let limit = Rlimit { current: Some(3), ..getrlimit(Resource::Nofile) };
    prlimit(Some(Pid::from_child(&machine.agents[0])), Resource::Nofile, limit).unwrap();
    for _ in &checks {
        while !log.recv_timeout(TIMEOUT).unwrap().contains("so it keeps its status") {}
    }
    // Long enough for a second consecutive failure, which would make the service unhealthy.
    std::thread::sleep(Duration::from_millis(500));
    assert_eq!(instances(), 1);
    drop(program);
    wait_until(|| instances() == 0);
}

/// Neither of these checks connects to the port.
#[test]
fn a_service_whose_port_closes_is_unhealthy_whatever_its_check_says() {
    let mut machine = Machine::new("closed-port");
    let file = machine.runtime.join("touched");
    fs::write(&file, "").unwrap();
    let program = TcpListener::bind(member_address()).unwrap();
    let address = program.local_addr().unwrap();
    let port = address.port();
    let by_file = format!("by-file:{port} interval=1h file={}", file.display());
    let by_command = format!("by-command:{port} interval=1h script=true");
    machine.start("a", &["--service", &by_file, "--service", &by_command]);
    for service in ["by-file", "by-command"] {
        assert_eq!(failing(&machine, "a", service), None);
    }
    // Another process listens on the same port, at a different address.
    let _other = TcpListener::bind(("127.0.0.2", port));
    drop(program);
    for service in ["by-file", "by-command"] {
        wait_for(&machine, "a", service, Some("its port is closed"));
    }
    let _program = TcpListener::bind(address).unwrap();
    for service in ["by-file", "by-command"] {
        wait_for(&machine, "a", service, None);
    }
}

#[test]
fn a_program_that_does_not_return_loses_its_service() {
    let mut machine = Machine::new("remove-after");
    let data = machine.runtime.join("data");
    fs::create_dir_all(&data).unwrap();
    let data = ["--data-dir", data.to_str().unwrap()];
    machine.start("a", &data);
    machine.output(&["service", "add", "web:1", "remove-after=1s"]);
    wait_for(&machine, "a", "web", Some("absent"));
    machine.output(&["service", "add", "web:1", "remove-after=1s"]);
    machine.restart_last("a", &data);
    wait_for(&machine, "a", "web", Some("absent"));
    machine.restart_last("a", &data);
    assert!(services(&machine, "a").is_empty());
    let settings = ["agent", "--service", "web:1 remove-after=1s"];
    assert!(machine.failure(&settings, 2).contains("which is only for `swim service add`"));
}

#[test]
fn maintenance_lasts_until_the_service_is_resumed() {
    let mut machine = Machine::new("pause");
    let server = free_address();
    let observer = machine.start("b", &["--dns", &server.to_string()]);
    let program = TcpListener::bind(member_address()).unwrap();
    let port = program.local_addr().unwrap().port().to_string();
    let (data, settings) = (machine.runtime.join("data"), machine.runtime.join("settings.toml"));
    fs::create_dir_all(&data).unwrap();
    fs::write(&settings, format!("service = [\"web:{port}\"]\n")).unwrap();
    let [data, file] = [&data, &settings].map(|path| path.to_str().unwrap().to_owned());
    let options = ["--join", &observer, "--data-dir", &data, "--config", &file];
    machine.start("a", &options);
    let none = (RCODE::NoError, Vec::new());
    let found = (RCODE::NoError, vec![port.clone()]);
    let answer = || query_dns(server, "web.service.swim.internal", TYPE::SRV);
    wait_until(|| answer() == found);

    let pause = ["service", "maintenance", "web", "--reason", "deploy\n2", "--agent", "a"];
    assert!(machine.output(&pause).contains("maintenance: deploy\\n2"));
    wait_until(|| answer() == none);
    assert_eq!(failing(&machine, "b", "web").unwrap(), "maintenance: deploy\\n2");
    let why = machine.output(&["why", "web", "--agent", "b"]);
    assert!(why.contains("maintenance: deploy") && why.contains("swim service resume"), "{why}");

    // Reload the configuration, then restart.
    fs::write(&settings, format!("service = [\"web:{port} tag=new\"]\n")).unwrap();
    kill_process(Pid::from_child(&machine.agents[1]), Signal::HUP).unwrap();
    wait_until(|| services(&machine, "a")[0]["tags"][0] == "new");
    assert!(failing(&machine, "a", "web").unwrap().starts_with("maintenance"));
    machine.restart_last("a", &options);
    assert!(failing(&machine, "a", "web").unwrap().starts_with("maintenance"));

    assert!(machine.failure(&["service", "resume", "x", "--agent", "a"], 1).contains("no service"));
    machine.output(&["service", "resume", &format!("web:{port}"), "--agent", "a"]);
    wait_until(|| answer() == found);
    machine.restart_last("a", &options);
    assert_eq!(failing(&machine, "a", "web"), None);
}

/// Both instances have failed so often that flap damping holds them back for a few seconds after
/// they recover.
#[test]
fn rolling_restarts_always_leave_an_instance_available() {
    let mut machine = Machine::new("rolling");
    let server = free_address();
    let seed = machine.start("c", &["--dns", &server.to_string()]);
    let mut programs = Vec::new();
    for agent in ["a", "b"] {
        let program = TcpListener::bind(member_address()).unwrap();
        let address = program.local_addr().unwrap();
        let offer = format!("web:{} interval=1h", address.port());
        machine.start(agent, &["--join", &seed, "--service", &offer]);
        programs.push((agent, address, Some(program)));
    }
    let working = || query_dns(server, "web.service.swim.internal", TYPE::SRV).1.len();
    let state = |agent: &str| {
        let listed = services(&machine, "c");
        let found = listed.iter().find(|it| it["member"] == agent);
        found.map(|it| it["failing"].as_str().unwrap_or("healthy").to_owned())
    };
    wait_until(|| working() == 2);
    for _ in 0..4 {
        for (agent, address, program) in &mut programs {
            drop(program.take());
            let mut is_noticed = false;
            while !is_noticed {
                assert!(working() > 0);
                is_noticed = state(agent).is_some_and(|it| it == "connection refused");
            }
            *program = Some(TcpListener::bind(*address).unwrap());
            // The next restart begins when this instance has opened its port.
            let mut has_returned = false;
            while !has_returned {
                assert!(working() > 0);
                has_returned = state(agent).is_some_and(|it| it.starts_with("healthy"));
            }
        }
    }
}

#[test]
fn the_commands_of_a_killed_agent_terminate_with_it() {
    let mut machine = Machine::new("killed-commands");
    let mark = |name: &str| machine.runtime.join(name);
    let (check, handler) = (mark("check"), mark("handler"));
    // Each command keeps touching its file while it runs, including from a child process.
    let command = |file: &PathBuf| {
        format!("(while sleep 0.05; do date +%s%N >{}; done) | cat", file.display())
    };
    let service = format!("db interval=10ms script={}", command(&check));
    let on = format!("member-join={}", command(&handler));
    machine.start("a", &["--service", &service, "--on", &on, "--handlers-without-key"]);
    wait_until(|| check.exists() && handler.exists());
    machine.kill(0);
    let content = || [&check, &handler].map(|file| fs::read_to_string(file).unwrap());
    wait_until(|| {
        let before = content();
        std::thread::sleep(Duration::from_millis(500));
        before == content()
    });
}
