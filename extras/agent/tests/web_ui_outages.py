"""The tests of web_ui_scenarios.py in which a service loses all of its instances."""

from web_ui_fixtures import HEALTHY, Scenario

HOSTS = ["web-1", "web-2"]
DOWN = "web is down, with 0 of 2 healthy"


class Outages(Scenario):
    def start_cluster(self, *options: str) -> None:
        self.start("a", *options)
        self.start("b", *options)
        for name in HOSTS:
            self.start(name, "--service", "web:8080 no-check tag=blue", *options)
        self.record_problems()
        self.sign_in()
        self.expect("#services", "web2")

    def kill_hosts(self) -> None:
        for name in HOSTS:
            self.agents[name].kill()
        self.expect("#problems", DOWN)
        self.browser.run("shown.length = 0")

    def expect_down_until_removed(self) -> None:
        self.assertIn(DOWN, self.text("#problems .bad"))
        self.assertEqual(self.text("#services .bad"), "0 of 2 healthy")
        self.assert_never_shown(HEALTHY)
        for name in HOSTS:
            self.command("remove", name, "--agent", "a")
        self.expect("#problems", HEALTHY)

    def test_a_service_stays_down_after_the_tombstones_expire(self) -> None:
        self.start_cluster("--tombstone-timeout", "5s")
        self.kill_hosts()
        self.expect("#count", "2 of 2 members alive")
        self.assertIn(DOWN, self.text("#problems"))
        self.go_to("/member/web-1")
        self.assertIn("no longer in the member list, 1 instance, 1 lost", self.text("#facts"))
        self.go_to("/search/blue")
        self.assertEqual(self.texts("#instances td:first-child a"), ["web", "web"])
        self.expect_down_until_removed()

    def test_a_service_stays_down_after_the_agent_restarts(self) -> None:
        data = ("--data-dir", str(self.directory / "data"))
        self.start_cluster(*data)
        self.kill_hosts()
        self.agents["a"].terminate()
        self.agents["a"].wait()
        self.expect("#count", "stale")
        self.start("a", *data)
        self.wait_until(lambda: self.text("#count").startswith("2 of "))
        self.expect_down_until_removed()

    def test_a_service_whose_members_have_left_gets_a_warning(self) -> None:
        self.start_cluster()
        self.agents["web-1"].terminate()
        self.wait_until(lambda: self.text("#services") == "web1")
        self.assertNotIn("web", self.text("#problems"))
        self.agents["web-2"].terminate()
        self.expect("#problems .warning", "web has no instances: web-2 has left")
        self.assertEqual(self.text("#services .warning"), "no instances")
        self.command("remove", "web-2", "--agent", "a")
        self.expect("#problems", HEALTHY)

    def test_a_death_between_two_requests_is_an_outage(self) -> None:
        self.start_cluster()
        before = {path: self.get(path) for path in ["/v1/members", "/v1/services"]}
        self.kill_hosts()
        proxy = self.proxy()
        for path, value in before.items():
            proxy.replaced = {path: value}
            self.sign_in(proxy.url)
            self.assertIn(DOWN, self.text("#problems"), path)

    def test_a_search_finds_a_service_that_is_down(self) -> None:
        self.start_cluster()
        self.kill_hosts()
        for query, members in [("down", HOSTS), ("blue", [])]:
            self.go_to(f"/search/{query}")
            self.assertEqual(self.texts("#instances td:first-child a"), ["web", "web"], query)
            self.assertEqual(self.texts("#members a"), members, query)
