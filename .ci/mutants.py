#!/usr/bin/env python3
"""Shows that the tests of each guarantee in docs/guarantees.md fail if its mechanism is broken,
and that the generated schedules of each adapter find bugs in it.

    .ci/mutants.py            builds a mutated copy of the repository, and runs the tests
    .ci/mutants.py --check    only checks that the mutants apply, and cover every named test

The copy has all mutants at once, so that one build is enough. `SWIM_MUTANT` selects one of them at
run time.
"""
import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parent.parent
# The copy has its own target directory, so that no other build can pick up a mutant.
COPY = ROOT / "target/mutants"
GUARANTEES = "docs/guarantees.md"
# Repeats the names of the guarantees, and has a table of their tests.
CHECKS = "swim-core/sim/CHECKS.md"
SCHEDULES = "the_guarantees_hold_for_any_schedule"
LARGE_SCHEDULES = "the_guarantees_hold_in_any_large_cluster"
TOKIO_SCHEDULES = "the_documented_behavior_holds_for_any_schedule"
EMBASSY_SCHEDULES = "boards_behave_as_documented_for_any_schedule"
# How many schedules a mutant may survive.
SEEDS = 6000
LARGE_SEEDS = 100
# The same for the other tests.
OTHER_SEEDS = 100
WITHOUT_SCHEDULES = {11}
TIMEOUT_SECONDS = 900

SWITCH = """
fn is_mutant(number: usize) -> bool {
    extern crate std;
    static SELECTED: std::sync::OnceLock<Option<usize>> = std::sync::OnceLock::new();
    *SELECTED.get_or_init(|| std::env::var("SWIM_MUTANT").ok()?.parse().ok()) == Some(number)
}
"""


class Mutant(NamedTuple):
    # None for a bug in an adapter, or in a rule that no guarantee covers.
    guarantee: int | None
    bug: str
    # (file in the crate's src, text that occurs once, code to insert after it). In the code,
    # `MUTANT` says whether this mutant is selected.
    insertions: list
    # The test that must fail, and a part of its message. A schedule names the guarantee.
    test: str = SCHEDULES
    message: str = 'This breaks "{guarantee}"'
    crate: str = "swim-core"


def tokio_mutant(bug, insertions, rule):
    return Mutant(None, bug, insertions, TOKIO_SCHEDULES, rule, "swim-tokio")


def embassy_mutant(bug, insertions, rule):
    return Mutant(None, bug, insertions, EMBASSY_SCHEDULES, rule, "swim-embassy")


OLD_STATUS_WINS = [
    ("merge.rs", "Ordering::Greater => StateMergeAction::Replace,",
     "Ordering::Less if MUTANT && received.incarnation == known.incarnation"
     " => StateMergeAction::Replace,"),
]
MUTANTS = [
    Mutant(1, "an earlier status wins the merge", OLD_STATUS_WINS),
    Mutant(1, "an earlier status wins the merge", OLD_STATUS_WINS,
           "the_latest_update_about_a_member_wins", "records only move forward"),
    Mutant(2, "a recovery has no event", [
        ("table/event_queue.rs", "(Status::Suspect, Status::Alive)", "if !MUTANT"),
    ]),
    Mutant(3, "every report of a death is believed", [
        ("node/records/mod.rs", "self.should_downgrade_death(update)", "&& !MUTANT"),
    ]),
    Mutant(3, "every removal is believed", [
        ("merge.rs", "Status::Dead || self.is_removal()", "&& !MUTANT"),
    ]),
    Mutant(3, "a partial view passes a removal on as a leave", [
        ("node/records/recent_leaves.rs", "if left.is_removal()", "&& !MUTANT"),
    ]),
    Mutant(3, "requests to a silent member take the fallback less and less often", [
        ("node/fallback/paths.rs", "path.unanswered = path.unanswered.saturating_add(1);",
         "if MUTANT && is_repeat && !path.unanswered.is_power_of_two()"
         " { return Channels::Primary; }"),
    ]),
    Mutant(3, "a closed port counts before the fallback has been tried", [
        ("node/detection/icmp.rs", "|| !self.may_be_firewalled(address)", "|| MUTANT"),
    ]),
    Mutant(3, "nothing waits for the handshake of the fallback", [
        ("node/fallback/mod.rs", "let longest_rtt = self.core.config.probe_timeout;",
         "if MUTANT { return CompactDuration::ZERO; }"),
    ]),
    Mutant(3, "a handshake extends no wait", [
        ("node/fallback/mod.rs", "self.advance_clock(now);", "if MUTANT { return; }"),
    ], "the_schedules_that_once_failed_pass"),
    Mutant(3, "short responses vouch for a layer's long packets", [
        ("node/fallback/paths.rs", "} else if path.len > 0", "&& !MUTANT"),
        ("node/fallback/paths.rs", "let ping = TestPing { len: path.len", "* u16::from(!MUTANT)"),
    ], message="the long packets of a layer arrive"),
    Mutant(4, "a suspect has no time to refute", [
        ("node/detection/suspicion.rs", "tolerance.saturating_add(ack.path_rtt)",
         ".divided_by(if MUTANT { 8 } else { 1 })"),
        ("node/detection/suspicion.rs", "suspect.since.saturating_add(tolerance)",
         ".min(if MUTANT { suspect.since } else { Instant::MAX })"),
    ]),
    Mutant(4, "a closed port leaves no time to refute", [
        ("node/detection/suspicion.rs", "let members = table.live_count();",
         "if MUTANT && is_port_closed(suspect) { return CompactDuration::ZERO; }"),
        ("node/detection/suspicion.rs",
         "self.core.config.tolerance_toward(suspect.pause_tolerance);",
         "if MUTANT && is_port_closed(suspect) { return suspect.since; }"),
    ]),
    Mutant(4, "the tolerance of the suspect is ignored", [
        ("config/validated.rs", "self.pause_tolerance.max(member.duration()",
         ".divided_by(if MUTANT { 8 } else { 1 })"),
    ]),
    Mutant(4, "the end of an isolation ignores tolerances", [
        ("node/detection/isolation.rs", "if is_tolerated", "&& !MUTANT"),
    ]),
    Mutant(5, "a stall discards probes", [
        ("node/detection/local_faults.rs", "self.detector.relays.delay(excess);",
         "if MUTANT { self.cancel_all_probes(); }"),
    ]),
    Mutant(5, "a node that cannot receive announces its metadata", [
        ("node/api/mod.rs", "if !self.deferred_metadata.try_defer()", "|| MUTANT"),
    ]),
    Mutant(5, "an isolated node withholds deaths for twice its timeout", [
        ("node/detection/isolation.rs",
         "let timeout = self.core.config.isolation_timeout",
         ".saturating_mul(if MUTANT { 2 } else { 1 })"),
    ]),
    Mutant(5, "timers wait for as long as the outbox is full", [
        ("node/packets/outbox.rs", "(self.undrained_since) > max_wait", "&& !MUTANT"),
    ]),
    Mutant(5, "a probe always needs a witness", [
        ("node/detection/probe.rs", "relays_silent && failure.repeats < MAX_REPEATS",
         "|| (MUTANT && relays_silent)"),
    ], "the_crash_of_a_whole_segment_needs_no_witness", "the only device of a segment"),
    Mutant(5, "a hold-down lasts for as long as members refute", [
        ("node/detection/backoff.rs", "% HOLD_DOWN_CYCLE < HOLD_DOWN_WINDOW", "|| MUTANT"),
    ], "members_that_keep_refuting_do_not_hide_a_crash", "every healthy member reports the crash"),
    Mutant(5, "servers gossip to random devices", [
        ("node/gossip.rs", "if core.is_server()", "&& !MUTANT"),
    ], LARGE_SCHEDULES, "a server's update reaches all servers"),
    Mutant(8, "devices break the ring of servers", [
        ("node/gossip.rs", "if progress.is_second_round(fanout)", "&& !MUTANT"),
    ], "gossip_reaches_the_next_server_although_devices_break_the_ring", "the next server has"),
    Mutant(6, "a node never isolates", [
        ("node/detection/isolation.rs", "fn are_enough_members_silent(&self) -> bool {",
         "if MUTANT { return false; }"),
    ]),
    Mutant(6, "an isolated node withholds deaths for half its timeout", [
        ("node/detection/isolation.rs",
         "let timeout = self.core.config.isolation_timeout",
         ".divided_by(if MUTANT { 2 } else { 1 })"),
    ]),
    Mutant(6, "a long tolerance delays stepping down", [
        ("node/shared.rs", "if self.is_server()", "&& !MUTANT"),
    ], message="a node without responses is isolated"),
    Mutant(6, "overdue members do not count as silent", [
        ("node/detection/isolation.rs", "&|row| !row.is_asleep()",
         "&& !(MUTANT && row.is_absent())"),
    ], message="a node that is cut off does not serve all keys"),
    Mutant(6, "a server whose link flaps steps up alone", [
        ("node/detection/isolation.rs", "self.join.is_regaining_list(&self.core)", "&& !MUTANT"),
    ], message="a node that has lost its peers stays isolated"),
    Mutant(7, "a leave is merged as a death", [
        ("node/records/mod.rs", "let before = self.core.status_for_log(update.id);",
         "if MUTANT && update.state.status == Status::Left {"
         " update.state.status = Status::Dead; }"),
    ]),
    # The pings are still counted, or a check of the counter would fail before the guarantee does.
    Mutant(8, "a node does not ping dead members", [
        ("node/reconnect/mod.rs", "core.stats.reconnects.inc();", "if MUTANT { return; }"),
    ]),
    Mutant(8, "the only witness of a return keeps the death to itself", [
        ("node/records/second_hand.rs", "row.incarnation > listed_at", "&& !MUTANT"),
    ]),
    Mutant(8, "a stopped server gets no reconnect pings", [
        ("table/row.rs", "self.is_live() && self.is_stopped()", "&& !MUTANT"),
    ]),
    Mutant(8, "a seed is not revisited", [
        ("node/joining/seeds/seed.rs",
         "let is_revisit = self.schedule.request_kind() == RequestKind::Revisit;",
         "if MUTANT && is_revisit { return; }"),
    ], "members_with_the_same_seed_become_one_cluster_after_any_history", "expected: one cluster"),
    Mutant(8, "metadata that is too long is dropped whole", [
        ("table/truncation.rs", "let (name, tags) = split_name(metadata)?;",
         "if MUTANT { return None; }"),
    ]),
    Mutant(8, "referrals are ignored", [
        ("node/records/second_hand.rs", "let Some(info) = referral.info else { return false };",
         "if MUTANT { return false; }"),
    ]),
    Mutant(9, "a node is synchronized as soon as it is admitted", [
        ("node/joining/readiness.rs",
         "if self.state.is_synchronized(self.core) && !self.core.is_alone()",
         "|| (MUTANT && !self.core.is_alone())"),
    ], "a_synchronized_node_lists_all_members", "expected: a synchronized node lists all members"),
    Mutant(9, "a node does not wait for a seed that is still joining", [
        ("node/joining/initial_sync.rs", "|| self.state.seeds.may_found()", "|| MUTANT"),
    ], "a_chain_of_joiners_waits_for_the_members_behind_a_distant_seed",
        "expected: a synchronized node lists all members"),
    Mutant(9, "a node waits forever once its departed peers have confirmed their leaves", [
        ("node/joining/readiness.rs", "self.wait_reason(core, lost) != WaitingFor::DepartedPeers",
         "|| (MUTANT && !lost.has_lost_peers())"),
    ], message="a node whose peers have all left starts alone"),
    Mutant(9, "only a complete sync ends the wait for the member list", [
        ("node/joining/initial_sync.rs", "if progress.quiet_intervals < limit", "|| MUTANT"),
    ], message="a node that lists a live peer becomes synchronized"),
    Mutant(9, "a node waits in silence", [
        ("node/joining/readiness.rs", "if reason != self.state.readiness.reported", "&& !MUTANT"),
    ], message="a node says what it waits for"),
    Mutant(10, "an idle node keeps sweeping", [
        ("node/detection/isolation.rs", "|| self.is_return_overdue(self.core.now)", "|| MUTANT"),
    ]),
    Mutant(10, "a full table takes another row", [
        ("table/mod.rs", "append_empty_row(self.storage.max_members()", "+ usize::from(MUTANT)"),
        ("storage/growable.rs", "items: Vec::new(), max_len: self.max_members",
         "+ usize::from(MUTANT)"),
    ], "a_node_keeps_its_invariants_for_any_input", "the number of rows"),
    Mutant(10, "all suspects get their last-chance pings at once", [
        ("node/detection/suspicion.rs", "last_chance_count() >= MAX_LAST_CHANCES", "&& !MUTANT"),
    ], LARGE_SCHEDULES, "the packet rate is bounded"),
    Mutant(11, "a node never backs off", [
        ("node/detection/backoff.rs", "now.compact_since(self.late_response_at) > lifetime",
         "|| MUTANT"),
    ], "a_cluster_recovers_on_any_slow_link", "do not recover"),
    Mutant(12, "an overdue member becomes available", [
        ("table/row.rs", "asleep: self.is_absent()", "&& (self.is_asleep() || !MUTANT)"),
    ], message="an absent member is never available"),
    Mutant(12, "an absent member cannot be removed", [
        ("node/api/mod.rs", "let is_present = |member: &MemberRecord<A>| {",
         "if MUTANT && member.is_live() { return true; }"),
    ], message="an absent member can be removed"),
    Mutant(12, "the removal of an absent member is doubted", [
        ("table/row.rs", "let is_removal = state.is_removal()", "&& !MUTANT"),
    ], message="a removed absent member has left"),
    Mutant(12, "a stopped server keeps its ID", [
        ("node/shared.rs", "fn claims_id(&self) -> bool {",
         "if MUTANT { return self.is_alive(); }"),
        ("node/joining/id_conflict.rs", "holder.is_stopped()", "&& !MUTANT"),
    ], message="a replacement gets its ID in time"),
    Mutant(12, "a killed member keeps its ID for its whole tolerance", [
        ("node/shared.rs", "self.long_tolerance(member).is_some()", "&& !MUTANT"),
    ], message="a replacement gets its ID in time"),
    Mutant(12, "a server steps up before it has its list back", [
        ("node/reactions.rs", "self.core.is_server() && self.core.is_isolated", "&& !MUTANT"),
    ], message="a node that begins to serve places all members"),
    Mutant(12, "a sleeper announces no margin", [
        ("node/shared.rs", "self.config.sleep_margin.saturating_mul(2", "- u32::from(MUTANT)"),
    ], message="an absent member is not suspected before it is due"),
    Mutant(12, "a device must wake on time", [
        ("node/departure/sleep.rs", "timer_error.saturating_add(RECONNECT_TIME)",
         ".saturating_mul(u32::from(!MUTANT))"),
    ], message="an absent member is not suspected before it is due"),
    Mutant(12, "saved absences are dropped", [
        ("node/reactions.rs", "if self.join.has_found_complete_table()", "|| MUTANT"),
    ], message="a restored node places the absent members"),
    Mutant(12, "a crash of all members loses their places", [
        ("node/snapshot/absence.rs", "core.long_tolerance(&row)", ".filter(|_| !MUTANT)"),
    ], message="a restored node places the absent members"),
    Mutant(12, "saved absences overrule a running cluster", [
        ("node/reactions.rs", "if self.join.has_found_complete_table()", "&& !MUTANT"),
        ("node/reconnect/saved_peers.rs", "kept_running.iter().any(remembers)", "&& !MUTANT"),
    ], message="a running cluster overrules a saved absence"),
    Mutant(12, "a sleep does not wait for the layers", [
        ("node/departure/flush.rs", "let must_wait = self.flush.has_layers",
         "&& (matches!(goal, Goal::Leave) || !MUTANT)"),
    ], message="a departure succeeds only if the layers have sent all"),
    Mutant(12, "a flush that times out counts as complete", [
        ("node/departure/flush.rs", "self.has_unconfirmed_data = true", "&& !MUTANT"),
    ], message="a departure succeeds only if the layers have sent all"),
    Mutant(12, "a node that is joining takes its cluster for empty", [
        ("node/joining/readiness.rs", "has_reason && core.is_alone()", "&& !MUTANT"),
    ], message="does not report that it has no peers"),
    Mutant(None, "crashes are not counted", [
        ("node/detection/crash_loops.rs", "if is_observed && !is_stable", "&& !MUTANT"),
    ], message="only a crash loop is damped"),
    tokio_mutant("a rejoin drops a pending leave without a result", [
        ("runner/commands.rs", "result.or(Some(Err(LeaveError::Canceled))",
         ".filter(|_| !MUTANT)"),
    ], "Closed means stopped"),
    tokio_mutant("a first seed ends readiness without an event", [
        ("runner/publish.rs", "if (before.waiting_for.is_none()", "&& !MUTANT"),
    ], "the guide's loop steps down"),
    tokio_mutant("a join keeps waiting after a leave", [
        ("handle.rs", "if matches!(self.lifecycle(), Lifecycle::Leaving | Lifecycle::Left)",
         "&& !MUTANT"),
    ], "a join waits only for a failing seed"),
    embassy_mutant("a canceled sleep is acknowledged", [
        ("handle.rs", "match self.departure_result(sleep) {",
         "Some(Err(LeaveError::Canceled)) if MUTANT => Ok(AnnouncementOutcome::Acknowledged),"),
    ], "the result of a sleep is true"),
    embassy_mutant("a new address of the link is not advertised", [
        ("runner.rs", "if address == self.link_address", "|| MUTANT"),
    ], "every listed member runs as listed"),
    embassy_mutant("a command does not wake the runner", [
        ("shared.rs", "fn wake_runner_and_waiters(&self) {",
         "if MUTANT { return self.notify_waiters(); }"),
    ], "a call ends in time"),
    embassy_mutant("the address filter is ignored", [
        ("handle.rs", "allows: fn(&A) -> bool) {", "if MUTANT { return; }"),
    ], "a filtered address gets nothing"),
    embassy_mutant("a dropped runner goes unnoticed", [
        ("runner.rs", "fn drop(&mut self) {", "if MUTANT { return; }"),
    ], "a handle notices that its runner is gone"),
    embassy_mutant("a runner that hangs is not overdue", [
        ("shared.rs", "clock::now() >= self.overdue_at()", "&& (self.is_closed() || !MUTANT)"),
    ], "a send that hangs makes the runner overdue"),
]


def main():
    if sys.argv[1:] not in ([], ["--check"]):
        sys.exit(__doc__)
    guarantees = read_guarantees()
    sources = mutated_sources()
    if sys.argv[1:]:
        return
    update_copy(sources)
    commands = build_tests()
    survivors = 0
    for number, mutant in enumerate(MUTANTS):
        message = mutant.message.format(guarantee=guarantees.get(mutant.guarantee))
        failure = find_failure(commands[mutant.test], number, message)
        survivors += failure is None
        subject = mutant.guarantee or mutant.crate
        print(f"{subject:2}: {mutant.bug}: {failure or 'SURVIVED'}", flush=True)
    if survivors:
        sys.exit(f"{survivors} mutants did not fail with the message of their guarantee")


def read_guarantees():
    """Maps each number to its name. Fails unless the mutants have exactly the named tests."""
    checks = (ROOT / CHECKS).read_text()
    names = numbered_names(checks)
    if names != numbered_names((ROOT / GUARANTEES).read_text().partition("\n## ")[0]):
        sys.exit(f"{CHECKS} and {GUARANTEES} disagree about the names of the guarantees")
    rows = re.findall(r"(?m)^\| (\d+) \| `(\w+)` \|$", checks)
    named_tests = {(int(number), test) for number, test in rows}
    named_tests |= {(number, SCHEDULES) for number in names.keys() - WITHOUT_SCHEDULES}
    covered = {(mutant.guarantee, mutant.test) for mutant in MUTANTS if mutant.guarantee}
    if difference := named_tests ^ covered:
        sys.exit(f".ci/mutants.py and {CHECKS} disagree about {sorted(difference)}")
    return names


def numbered_names(text):
    items = re.findall(r"(?m)^(\d+)\. \*\*(.+?)\.\*\*", text)
    return {int(number): name for number, name in items}


def mutated_sources():
    """Maps the path of each file that differs in the copy to its text."""
    libraries = {f"{mutant.crate}/src/lib.rs" for mutant in MUTANTS}
    sources = {library: (ROOT / library).read_text() + SWITCH for library in libraries}
    for number, mutant in enumerate(MUTANTS):
        for file, anchor, code in mutant.insertions:
            path = f"{mutant.crate}/src/{file}"
            text = sources.get(path) or (ROOT / path).read_text()
            if text.count(anchor) != 1:
                sys.exit(f"{path}: .ci/mutants.py expects this exactly once: {anchor}")
            inserted = code.replace("MUTANT", f"crate::is_mutant({number})")
            sources[path] = text.replace(anchor, f"{anchor} {inserted}")
    return sources


def update_copy(sources):
    """Writes only the files that differ, so that a second run need not build again."""
    # The last run has saved the failures of its mutants.
    shutil.rmtree(COPY / "proptest-regressions", ignore_errors=True)
    for path in output("git", "ls-files", ".", ":!extras", ":!fuzz/corpus", cwd=ROOT):
        content = sources[path].encode() if path in sources else (ROOT / path).read_bytes()
        copy = COPY / path
        if not copy.exists() or copy.read_bytes() != content:
            copy.parent.mkdir(parents=True, exist_ok=True)
            copy.write_bytes(content)


def build_tests():
    """Maps the name of each test function to the command that runs it."""
    commands = {}
    for line in output("cargo", "test", "--workspace", "--test=cluster", "--test=targets",
                       "--test=sockets", "--test=host", "--no-run", "--target-dir=target",
                       "--message-format=json-render-diagnostics", cwd=COPY):
        artifact = json.loads(line)
        if artifact.get("executable") and artifact["profile"]["test"]:
            for listed in output(artifact["executable"], "--list", "--format=terse", cwd=COPY):
                test = listed.removesuffix(": test")
                commands[test.split("::")[-1]] = [artifact["executable"], "--exact", test]
    return commands


def find_failure(command, number, message):
    """Says which test or schedule fails with `message`, and passes without the mutant."""
    test = MUTANTS[number].test
    # Schedules run one at a time, because a search would go on and shrink ten failures.
    seeds = SEEDS if test.endswith("for_any_schedule") else OTHER_SEEDS
    for seed in range(LARGE_SEEDS if test == LARGE_SCHEDULES else seeds):
        result = run_test(command, SWIM_MUTANT=str(number), SWIM_SEED=str(seed))
        if result.returncode != 0 and message in result.stdout:
            control = run_test(command, SWIM_SEED=str(seed))
            if control.returncode != 0:
                sys.exit(f"{control.stdout}\n{test} also fails without a mutant")
            schedule = re.search(r"seed \d+ fails.*", result.stdout)
            return schedule[0] if schedule else f"{test} fails"
    return None


def run_test(command, **variables):
    return subprocess.run([*command, "--include-ignored"], cwd=COPY, env=os.environ | variables,
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                          timeout=TIMEOUT_SECONDS)


def output(*command, cwd):
    return subprocess.check_output(command, cwd=cwd, text=True).splitlines()


if __name__ == "__main__":
    main()
