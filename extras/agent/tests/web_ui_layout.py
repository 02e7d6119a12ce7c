"""The tests of web_ui_scenarios.py that measure the page on a desktop and on a phone."""

import itertools
import math
import random
import time
from pathlib import Path
from typing import Any

import web_ui
from web_ui_fixtures import DESKTOP, PHONE, Proxy, Scenario


def overlap(a: dict[str, float], b: dict[str, float]) -> bool:
    is_beside = a["right"] <= b["left"] or b["right"] <= a["left"]
    return not (is_beside or a["bottom"] <= b["top"] or b["bottom"] <= a["top"])


class Layout(Scenario):
    pictures: Path | None = None

    def mock_cluster(self, count: int, dead: int) -> tuple[Proxy, list[str]]:
        """Also returns the names of this agent and of the members in trouble."""
        self.start("a")
        proxy, rng = self.proxy(), random.Random(count)
        names = [f"ip-10-120-{n // 200}-{n % 200}.eu-central-1" for n in range(count)]
        suspect, failing, *deceased = rng.sample(names[1:], dead + 2)
        statuses = {suspect: "suspect", **dict.fromkeys(deceased, "dead")}
        since = int(time.time() * 1000) - 60_000
        members: list[dict[str, Any]] = []
        services, coordinates = [], []
        for number, name in enumerate(names):
            status = statuses.get(name, "alive")
            address = f"10.120.{number // 200}.{number % 200}"
            members.append({
                "name": name, "address": f"{address}:7946", "status": status,
                "since_unix_ms": since, "tags": {"image": "sha256:" + "0123abcd" * 8},
                "rtt_us": None if status == "dead" else rng.randrange(300, 30_000),
                "id": f"{number:x}",
            })  # fmt: skip
            services.append({
                "service": "web", "member": name, "address": f"{address}:80",
                "since_unix_ms": since,
                "tags": [f"traefik.http.routers.web-{n}.entrypoints=websecure" for n in range(6)],
                "failing": "connection refused" if name == failing else None,
            })  # fmt: skip
            if status == "dead":
                services[-1].update(lost="dead", failing="its member is dead")
                continue
            position = [rng.gauss(0.02 * (number % 3 == axis), 0.002) for axis in range(8)]
            coordinates.append({"name": name, "coordinate": {"position": position}})
        proxy.replaced = {
            "/v1/members": members,
            "/v1/services": services,
            "/v1/coordinates": coordinates,
        }
        return proxy, [names[0], suspect, failing, *deceased]

    def boxes(self, selector: str) -> list[dict[str, float]]:
        elements = f"[...document.querySelectorAll('{selector}')]"
        return list(self.browser.run(f"{elements}.map(it => it.getBoundingClientRect().toJSON())"))

    def check_labels(self, svg: str) -> set[str]:
        """Checks that a map's texts are legible and cover no dot, and returns them."""
        frame, *boxes = self.boxes(f"{svg}, {svg} text")
        for box in boxes:
            self.assertGreaterEqual(box["height"], 12)
            self.assertTrue(frame["left"] <= box["left"] and box["right"] <= frame["right"], box)
        dots = self.boxes(f"{svg} .member")
        for a, b in [*itertools.combinations(boxes, 2), *itertools.product(boxes, dots)]:
            self.assertFalse(overlap(a, b), (svg, a, b))
        return set(self.texts(f"{svg} text"))

    def save_picture(self, name: str, size: tuple[int, int]) -> None:
        if not self.pictures:
            return
        for scheme in ["light", "dark"]:
            self.set_screen(size, scheme)
            self.browser.picture(self.pictures / f"{name}-{size[0]}-{scheme}.png")

    def check_maps(self, count: int, dead: int, fits_from_width: float = 0) -> None:
        proxy, important = self.mock_cluster(count, dead)
        for size in [DESKTOP, PHONE]:
            self.set_screen(size)
            self.sign_in(proxy.url)
            self.wait_until(lambda: len(self.texts("#latency a")) > 0)
            self.browser.run("document.querySelector('#map').parentNode.scrollIntoView()")
            self.save_picture(f"maps-{count}-{dead}", size)
            named = self.check_labels("#map")
            if size[0] < fits_from_width:
                named |= set(self.texts("#map-unlabeled a"))
            self.assertLessEqual(set(important), named)
            self.assertLessEqual(set(important[:3]), self.check_labels("#latency"))

    def test_the_maps_of_5_members(self) -> None:
        self.check_maps(5, dead=1)

    def test_the_maps_of_40_members(self) -> None:
        self.check_maps(40, dead=4)

    def test_the_maps_of_500_members(self) -> None:
        self.check_maps(500, dead=8, fits_from_width=DESKTOP[0])

    def test_the_maps_name_more_members_in_trouble_than_fit(self) -> None:
        self.check_maps(500, dead=200, fits_from_width=math.inf)

    def test_long_tags_neither_widen_the_page_nor_split_words(self) -> None:
        proxy, (_, _, failing, *_) = self.mock_cluster(5, dead=1)
        self.sign_in(proxy.url)
        self.assertEqual(self.texts("#problems li > a[href$='/web']"), ["web", "web"])
        lines_of_first_word = """{
            const range = new Range()
            range.setStart(document.querySelector('#instances td.bad').firstChild, 0)
            range.setEnd(range.startContainer, 'connection'.length)
            return range.getClientRects().length }"""
        for size in [DESKTOP, (700, 900), PHONE]:
            self.set_screen(size)
            for view in [f"/member/{failing}", "/search/refused"]:
                self.go_to(view)
                self.save_picture(view.split("/")[1], size)
                self.assertLessEqual(self.browser.run("document.body.scrollWidth"), size[0])
                self.assertEqual(self.browser.run(f"(() => {lines_of_first_word})()"), 1)

    def test_zones_stay_apart_on_the_latency_map(self) -> None:
        proxy, _ = self.mock_cluster(40, dead=0)
        zones = [[0, 0], [0.08, 0], [0.18, 0.02]]
        for number, entry in enumerate(proxy.replaced["/v1/coordinates"]):
            entry["coordinate"]["position"] = zones[number % len(zones)]
        names = [entry["name"] for entry in proxy.replaced["/v1/coordinates"]]
        for size in [DESKTOP, PHONE]:
            self.set_screen(size)
            self.sign_in(proxy.url)
            self.wait_until(lambda: len(self.texts("#latency a")) == len(names))
            self.browser.run("document.querySelector('#latency').scrollIntoView()")
            self.save_picture("zones", size)
            spots = web_ui.latency_spots(self.browser)
            first, second = ([spots[name] for name in names[n :: len(zones)]] for n in [0, 1])
            width = max(math.dist(a, b) for a, b in itertools.combinations(first, 2))
            self.assertLess(width, min(math.dist(a, b) for a in first for b in second))

    def test_an_estimated_rtt_is_marked(self) -> None:
        proxy, _ = self.mock_cluster(5, dead=0)
        proxy.replaced["/v1/members"][1].update(rtt_us=2800, rtt_is_estimate=True)
        self.sign_in(proxy.url)
        self.assertEqual([it for it in self.texts("#members td") if "~" in it], ["~2.8 ms"])
        for svg in ["#map", "#latency"]:
            self.expect(f"{svg} a:has(.estimate)", "estimated RTT ~2.8 ms")
            self.assertEqual(len(self.boxes(f"{svg} .estimate")), 1)
        self.save_picture("estimate", DESKTOP)

    def test_a_long_reason_does_not_split_the_address(self) -> None:
        proxy, (_, _, failing) = self.mock_cluster(5, dead=0)
        for instance in proxy.replaced["/v1/services"]:
            instance.update(address="192.168.120.200:8080", failing="no answer in time; " * 12)
        self.set_screen(PHONE)
        self.sign_in(proxy.url)
        for view in [f"/member/{failing}", "/service/web", "/search/answer"]:
            self.go_to(view)
            self.save_picture(f"reason-{view.split('/')[1]}", PHONE)
            self.assertLess(self.boxes("#instances small")[0]["height"], 24, view)
            table, section = self.boxes("#instances")[0], self.boxes("#detail")[0]
            self.assertLessEqual(table["right"], section["right"], view)
