#!/usr/bin/env python3
"""Breaks each safety rule of swim-views in a copy of the crate, and checks that a test fails."""

import pathlib
import re
import subprocess
import sys
import tempfile

CRATE = pathlib.Path(__file__).resolve().parent
ROOT = CRATE.parent.parent
# A description, a file, the code of the rule, and what replaces it.
FAULTS = [
    ('a proposer ignores an earlier vote', 'paxos.rs',
     'adopted.or_else(|| self.plan_change(table))',
     'self.plan_change(table).or(adopted)'),
    ('a voter grants after it has voted', 'lease_renewal.rs',
     'self.is_voter() && self.vote.accepted.is_none()', 'self.is_voter()'),
    ('no wait after a removal', 'leases.rs', 'is_ready && !must_wait', 'is_ready'),
    ('no wait after a join', 'leases.rs', 'unwrap_or(&expired_at)', 'unwrap_or(&self.now)'),
    ('no wait after skipped views', 'mod.rs', 'self.leases.restart_lease_waits();', ''),
    ('a lease counts from the grant', 'lease_renewal.rs', '.saturating_sub(age)', ''),
    ('a voter without its file votes', 'mod.rs',
     'view.lists_voter(&self.local_voter())', 'view.has_voter(self.id)'),
    ('a vote is sent before it is saved', 'mod.rs', '|| self.is_saved() {', '|| true {'),
    ('a grant is not recorded', 'grant_log.rs', '*at = now', '*at = now.min(*at)'),
    ('a restarted voter claims old records', 'grant_log.rs',
     'unwrap_or(now)', 'unwrap_or(Instant::ZERO)'),
    ('the oldest removed lease counts', 'grant_log.rs', '.min();', '.max();'),
    ('only the last voter counts', 'paxos.rs', 'age.min(*lease_age)', 'age'),
    ('ages survive a change of voters', 'mod.rs', '!next.has_same_voters(&self.view.voters)', 'false'),
    ('ages survive skipped views', 'mod.rs',
     'self.now;\n        self.grant_log = GrantLog::default();', 'self.now;'),
    ('no margin for clock drift', 'leases.rs', ' + lease / DRIFT_MARGIN_DIVISOR', ''),
    ('a bootstrap ignores longer leases', 'leases.rs', 'longest_lease_millis()', 'lease_millis'),
    ('the first wait ends early', 'view_change_planner.rs',
     'expiry_bound(self.loaded_at, it)', 'self.loaded_at'),
]


def failing_tests(workspace):
    command = ['cargo', 'test', '--package', 'swim-views', '--lib', '--config',
               'profile.dev.package.swim-views.opt-level=0', '--target-dir',
               ROOT / 'target/planted', '--', '--skip', 'exhaustive', '--skip', 'hostile']
    result = subprocess.run(command, cwd=pathlib.Path(workspace, 'extras'), capture_output=True,
                            text=True, check=False)
    if 'test result:' not in result.stdout:
        sys.exit(result.stderr)
    return re.findall(r'^test \S*::(\w+) \.\.\. FAILED', result.stdout, re.MULTILINE)


def main():
    with tempfile.TemporaryDirectory() as workspace:
        subprocess.run(f'git ls-files -z | tar -c --null -T - | tar -x -C {workspace}',
                       shell=True, cwd=ROOT, check=True)
        sources = pathlib.Path(workspace, CRATE.relative_to(ROOT), 'src/views')
        (sources / 'mod.rs').touch()
        if failing_tests(workspace):
            sys.exit('tests fail without a planted fault')
        for description, name, rule, fault in FAULTS:
            original = (sources / name).read_text()
            if original.count(rule) != 1:
                sys.exit(f'{name} must contain `{rule}` exactly once')
            (sources / name).write_text(original.replace(rule, fault))
            failed = failing_tests(workspace)
            (sources / name).write_text(original)
            if not failed:
                sys.exit(f'no test fails if {description}')
            print(f'{description}: {", ".join(failed)}')


main()
