#!/usr/bin/env -S python3 -B
"""Tests in a real browser that the web UI claims no more than it knows, and stays readable.

extras/agent/tests/web_ui_scenarios.py --swim PATH [--pictures DIR] [-k PATTERN]

Requires chromedriver and chromium. --pictures saves screenshots of the maps.
"""

import argparse
import signal
import socket
import subprocess
import sys
import time
import unittest
from pathlib import Path
from typing import NoReturn

import web_ui
from web_ui import ENTER
from web_ui_fixtures import HEALTHY, READ_TOKEN, TOKEN, Scenario, free_port
from web_ui_layout import Layout
from web_ui_outages import Outages

STALE_SECONDS = 5
DB = ("--service", "db:5432 no-check")
WEB = ("--service", "web:8080 no-check")


class Freshness(Scenario):
    def expect_stale(self) -> None:
        self.expect("#problems li", "The agent is not responding", STALE_SECONDS)
        self.assertRegex(self.text("#problems li"), r"from \d+ s ago")
        self.assertNotIn(HEALTHY, self.text("#problems"))
        for text in [self.text("#count"), self.browser.run("document.title")]:
            self.assertRegex(text, r"stale: \d+ s old")
            self.assertNotIn("alive", text)

    def test_a_frozen_agent_is_stale_until_it_continues(self) -> None:
        self.start("a")
        self.sign_in()
        self.expect("#problems", HEALTHY)
        self.agents["a"].send_signal(signal.SIGSTOP)
        self.expect_stale()
        self.agents["a"].send_signal(signal.SIGCONT)
        self.expect("#problems", HEALTHY)

    def test_the_page_recovers_from_requests_that_are_never_answered(self) -> None:
        self.start("a")
        proxy = self.proxy()
        self.sign_in(proxy.url)
        self.expect("#problems", HEALTHY)
        proxy.is_dropping = True
        self.expect_stale()
        proxy.is_dropping = False
        self.expect("#problems", HEALTHY)

    def test_a_slow_link_is_not_called_a_failure(self) -> None:
        self.start("a")
        proxy = self.proxy()
        self.record_problems()
        self.sign_in(proxy.url)
        proxy.delay_seconds = 0.7
        refreshes = "performance.getEntriesByName(new URL('v1/members', location)).length"
        before = self.browser.run(refreshes)
        self.wait_until(lambda: self.browser.run(refreshes) >= before + 5)
        self.assert_never_shown("not responding")

    def test_a_stopped_agent_is_stale_and_its_events_stay(self) -> None:
        self.start("a")
        self.start("b")
        self.sign_in(self.proxy().url)
        self.send_event("before")
        self.expect("#events", "user event before")
        self.agents["a"].kill()
        self.expect_stale()
        self.expect("#events", "Newer events cannot be loaded")
        self.assertNotIn("Unexpected token", self.text("main"))
        self.start("a")
        self.command("join", self.seed, "--agent", "b")
        self.send_event("after")
        self.expect("#events", "user event after")
        self.assertIn("user event before", self.text("#events"))

    def test_ten_tabs_stay_current(self) -> None:
        for name in "abc":
            self.start(name)
        tabs = []
        for _ in range(10):
            tabs.append(self.new_tab())
            self.sign_in()
        self.agents["c"].kill()
        self.expect("#problems", "c has been dead")

        def current_titles() -> int:
            targets = self.devtools("Target.getTargets")["targetInfos"]
            return sum("2 of 3 members alive" in target["title"] for target in targets)

        # Without a visit, which would wake a tab.
        self.wait_until(lambda: current_titles() == len(tabs), STALE_SECONDS)
        for tab in tabs:
            self.switch_to(tab)
            self.expect("#events", "member dead c", STALE_SECONDS)

    def test_an_isolated_agent_says_so_even_without_a_token(self) -> None:
        self.start("a", has_token=False)
        for name in "bc":
            self.start(name, *DB)
        self.sign_in(token="")
        self.expect("#services", "db2")
        for name in "bc":
            self.agents[name].send_signal(signal.SIGSTOP)
        self.expect("#problems", "acks are late or missing")
        self.expect("#problems", "isolated from other members")
        self.assertIn("isolated", self.browser.run("document.title"))
        self.expect("#services", "0 of 2 healthy")

    def test_an_unsynchronized_agent_is_not_called_healthy(self) -> None:
        self.start("a", "--join", f"127.0.0.1:{free_port()}")
        self.sign_in()
        self.assertIn("not ready", self.text("#count"))
        self.assertIn("Unknown", self.text("#services"))
        self.assertNotIn(HEALTHY, self.text("#problems"))
        self.go_to("/service/db")
        self.assertIn("Unknown", self.text("#instances"))


class Access(Scenario):
    def test_a_replaced_token_gets_no_more_events(self) -> None:
        self.start("a")
        self.start("b")
        for file, token in [("read", READ_TOKEN), ("full", TOKEN)]:
            self.sign_in(token=token)
            self.send_event(f"public-{file}")
            self.expect("#events", f"public-{file}")
            self.write_token(file, f"new-{token}")
            self.agents["a"].send_signal(signal.SIGHUP)
            self.wait_until(lambda: self.browser.run("!document.querySelector('#login').hidden"))
            self.send_event(f"secret-{file}")
            time.sleep(2)  # More than one refresh.
            self.assertNotIn(f"secret-{file}", self.text("#events"))
            self.assertIn("stale", self.text("#count"))

    def test_a_refused_token_gets_a_reason_and_replaces_nothing(self) -> None:
        self.start("a")
        self.browser.open(self.url)
        self.expect("#problems", "requires a token")
        self.assertNotIn("Members", self.browser.run("document.body.innerText"))
        for token, reason in [("wrong", "the token is wrong"), ("w\u0159ong", "only ASCII")]:
            self.browser.press("#token", token + ENTER)
            self.expect("#login", reason)
        self.browser.request("/refresh", {})
        self.expect("#problems", "requires a token")
        self.browser.press("#token", f" \u201c{READ_TOKEN}\u201d{ENTER}")
        self.expect("#count", "members alive")
        self.go_to("member/a")
        self.expect("#why", "The member is alive")
        self.go_to("some-other-fragment")
        self.start("b")
        self.expect("#count", "2 of 2 members alive")
        self.browser.request("/refresh", {})
        self.expect("#count", "members alive")

    def test_a_new_tab_gets_the_token_from_an_open_one(self) -> None:
        self.start("a")
        self.sign_in()
        self.new_tab()
        self.record_problems()
        self.browser.open(f"{self.url}/#/member/a")
        self.expect("#why", "The member is alive")
        self.assert_never_shown("requires a token")

    def test_a_link_from_another_site_works_without_a_token(self) -> None:
        self.start("a", *WEB, has_token=False)
        site = self.proxy()
        site.replaced["/alert"] = f'<a href="{self.url}/#/service/web">web</a>'
        self.browser.open(f"http://localhost:{site.server_port}/alert")
        self.browser.press("a", ENTER)
        self.expect("#facts", "1 instance, none failing")


class Statements(Scenario):
    def test_services_on_dead_members_come_first(self) -> None:
        self.start("a", *WEB, "--service", f"api:{free_port()}")
        self.start("b")
        self.start("db-1", *DB, *WEB)
        self.start("db-2", *DB)
        self.sign_in()
        self.expect("#services", "db2")
        for name in ["db-1", "db-2"]:
            self.agents[name].kill()
        self.expect("#problems li", "db is down, with 0 of 2 healthy")
        self.assertEqual(self.text("#services li:first-child .bad"), "0 of 2 healthy")
        self.assertIn("web has lost 1 of 2 instances: db-1 is dead", self.text("#problems"))
        self.go_to("/service/web")
        self.assertIn("2 instances, 1 lost", self.text("#facts"))
        self.assertIn("db-1", self.text("#instances"))

    def test_an_excluded_member_loses_no_instance(self) -> None:
        self.start("a", "--service-allow", "db=db-*")
        for name in ["db-1", "db-2", "other"]:
            self.start(name, *DB, *WEB)
        self.sign_in()
        self.expect("#services", "web3")
        for name in ["db-2", "other"]:
            self.agents[name].kill()
        self.expect("#problems", "other has been dead")
        self.expect("#problems", "db-2 has been dead")
        self.assertEqual(self.texts("#services li"), ["web1 of 3 healthy", "db1 of 2 healthy"])

    def start_with_failing_api(self) -> None:
        failing = [f"--service=api:{free_port()}" for _ in range(2)]
        self.start("web-1", "--tag", "zone=a", *failing)
        self.start("web-2", "--tag", "zone=ab", "--tag", "timezone=america", *WEB)
        self.sign_in()
        self.expect("#services", "web1")
        self.expect("#problems", "connection refused")

    def test_a_search_matches_whole_tags_and_states(self) -> None:
        self.start_with_failing_api()
        for query, members, services in [
            ("zone=a", ["web-1"], ["api", "api"]),
            ("timezone=", ["web-2"], ["web"]),
            ("unhealthy", ["web-1"], ["api", "api"]),
            ("healthy", ["web-2"], ["web"]),
        ]:
            self.go_to(f"/search/{query}")
            self.assertEqual(self.texts("#members a"), members, query)
            self.assertEqual(self.texts("#instances td:first-child a"), services, query)

    def test_a_search_finds_a_value_with_spaces(self) -> None:
        self.start("a", "--tag", "desc=two words", "--tag", "zone=a", *WEB)
        self.start("b", "--tag", "desc=two", "--tag", 'note=say "hi"')
        self.sign_in()
        self.expect("#members", "note=")
        for query, members in [
            ("desc=two words", ["a"]),
            ('desc="two words"', ["a"]),
            ("zone=a DESC=Two words alive", ["a"]),
            ("desc=two", ["b"]),
            ('note=say "hi"', ["b"]),
            (r'note="say \"hi\""', ["b"]),
            ('desc="two other"', []),
        ]:
            self.go_to(f"/search/{query}")
            self.assertEqual(self.texts("#members a"), members, query)
        self.go_to("/search/web desc=two words")
        self.assertEqual(self.texts("#instances td:first-child a"), ["web"])

    def test_the_search_box_follows_the_back_button(self) -> None:
        self.start("a")
        self.sign_in()
        self.browser.press("#search", "zone")
        self.go_to("/")
        self.browser.request("/back", {})
        self.expect("#members", "none")
        self.assertEqual(self.browser.run("document.activeElement.value"), "zone")

    def test_a_member_with_a_name_like_a_path_has_a_history(self) -> None:
        self.start("a", *WEB)
        names = ["..", "service/web"]
        for name in names:
            self.start(name)
        self.sign_in()
        self.expect("#count", "3 of 3")
        for name in names:
            self.go_to(f"/member/{name}")
            self.expect("#why", "joined")

    def test_a_recovery_leaves_events_that_get_a_date_after_midnight(self) -> None:
        port = free_port()
        self.start("a")
        self.sign_in()
        with socket.create_server(("127.0.0.1", port)):
            self.start("b", "--service", f"api:{port}")
            self.wait_until(lambda: self.text("#services .good") == "1")
        self.expect("#events", f"instance failing api:{port} connection refused")
        with socket.create_server(("127.0.0.1", port)):
            self.expect("#events", f"instance recovered api:{port} (member b, service api)")
        today = self.browser.run("new Date().toLocaleDateString()")
        self.browser.run("""Date = class extends Date {
            constructor(ms = Date.now() + 24 * 3600e3) { super(ms) } }, null""")
        self.expect("#events time", today)

    def test_instances_are_not_counted_as_members(self) -> None:
        self.start_with_failing_api()
        self.expect("#problems", "api on web-1 is unhealthy in 2 of 2 instances")

    def test_a_member_with_a_failing_service_needs_action(self) -> None:
        self.start_with_failing_api()
        self.go_to("/member/web-1")
        self.expect("#why", "Check its unhealthy services: api")
        self.assertNotIn("No action needed", self.text("#why"))

    def test_names_ignore_case_and_unknown_ones_are_called_unknown(self) -> None:
        self.start_with_failing_api()
        self.go_to("/service/WEB")
        self.assertIn("1 instance", self.text("#facts"))
        for name in ["never", "web"]:
            self.go_to("/member/WEB-2")
            self.assertIn("alive for", self.text("#facts"))
            self.expect("#why", "The member is alive")
            self.go_to(f"/member/{name}")
            self.assertIn("knows no member with this name", self.text("#facts"))
            time.sleep(1)  # Until the diagnosis has arrived.
            self.assertEqual(self.text("#why"), "")

    def test_ages_do_not_depend_on_the_clock_of_the_browser(self) -> None:
        self.start("a")
        ahead = "{ const now = Date.now; Date.now = () => now() + 3 * 3600e3 }"
        self.devtools("Page.addScriptToEvaluateOnNewDocument", source=ahead)
        self.sign_in()
        self.assertRegex(self.text("#members td:nth-child(3)"), r"^\d+ s$")

    def test_a_refresh_keeps_the_selection(self) -> None:
        self.start("a", "--tag", "zone=a")
        self.sign_in()
        self.go_to("/member/a")
        self.expect("#why", "alive")
        for selector, text in [("#facts", self.seed), ("#members", self.seed), ("#why", "alive")]:
            script = """const [selector, text] = arguments
                const nodes = document.createTreeWalker(document.querySelector(selector), 4)
                while (!nodes.nextNode().data.includes(text));
                const [node, start] = [nodes.currentNode, nodes.currentNode.data.indexOf(text)]
                getSelection().setBaseAndExtent(node, start, node, start + text.length)"""
            self.browser.request("/execute/sync", {"script": script, "args": [selector, text]})
            before = self.text("#facts")
            self.wait_until(lambda before=before: self.text("#facts") != before)
            self.assertEqual(self.browser.run("getSelection().toString()"), text)

    def test_events_have_details_and_keep_their_joiners(self) -> None:
        self.start("a", "--handlers-without-key", "--on", "user=false")
        self.start("b")
        self.sign_in()
        spelled = "\u0645\u06cc\u200c\u0631\u0648\u0645 \U0001f469\u200d\U0001f4bb"
        self.send_event("note", f"{spelled} web\u200d-1")
        self.expect("#events", spelled + " web\\u{200d}-1")
        self.expect("#events", "handler failed false")
        self.agents["a"].send_signal(signal.SIGSTOP)
        self.wait_until(lambda: "dead" in self.command("members", "--agent", "b"))
        self.agents["a"].send_signal(signal.SIGCONT)
        for details in ["stalled (for ", "declared dead (by b)", "refuted (by "]:
            self.expect("#events", details)


def run_groups() -> NoReturn:
    """Runs all tests, in several browsers at once, because they mostly wait."""
    command = [sys.executable, "-B", *sys.argv]
    groups = [Freshness, Access, Statements, Outages, Layout]
    runs = [subprocess.Popen([*command, group.__name__]) for group in groups]
    sys.exit(any([run.wait() for run in runs]))


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--swim", type=Path, required=True)
    parser.add_argument("--pictures", type=Path)
    arguments, rest = parser.parse_known_args()
    if not rest:
        run_groups()
    Scenario.swim, Layout.pictures = arguments.swim.resolve(), arguments.pictures
    port = free_port()
    web_ui.DRIVER = f"http://127.0.0.1:{port}"
    driver = subprocess.Popen(["chromedriver", f"--port={port}"], stdout=subprocess.PIPE)
    try:
        assert driver.stdout and any(b"started successfully" in line for line in driver.stdout)
        Scenario.browser = web_ui.Browser(dark=False)
        Scenario.browser.request("/timeouts", {"pageLoad": 20_000})
        unittest.main(argv=[sys.argv[0], *rest])
    finally:
        for browser in web_ui.Browser.all:
            browser.close()
        driver.kill()


if __name__ == "__main__":
    main()
