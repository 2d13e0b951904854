"""People at the page of `kopsrun serve`: a real browser, the real cluster of a lab. Prints what it measured, and keeps it with pictures."""

import json
import os
import re
import shutil
import sys

from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import expect, sync_playwright

BASE, TOKENS, PICTURES, WHEN = sys.argv[1], json.loads(sys.argv[2]), sys.argv[3], sys.argv[4]
PAGES = ["/", "/runs", "/operations", "/backups", "/certificates", "/schedules", "/healing"]
LOOKS = {"light": {}, "dark": {"color_scheme": "dark"}, "phone": {"viewport": {"width": 390, "height": 844}}}
# The page weighs less than this, without pictures.
HEAVIEST = 150_000
WEIGHT = """['navigation', 'resource'].flatMap((kind) => performance.getEntriesByType(kind))
    .reduce((sum, one) => sum + one.decodedBodySize, 0)"""
# A closed network refuses what Chromium asks for by itself, many times.
QUIET = ["--disable-quic", "--disable-background-networking", "--disable-component-update", "--disable-sync"]


def sign_in(page, who, path="/"):
    page.goto(f"{BASE}{path}")
    page.get_by_label("Token").fill(TOKENS[who])
    page.get_by_role("button", name="Sign in").click()


def person(browser, who, **look):
    """Somebody who has signed in, on a page where no script of others ever runs."""
    context = browser.new_context(**({"viewport": {"width": 1200, "height": 800}} | look))
    page = context.new_page()
    page.on("dialog", lambda dialog: sys.exit(f"a script of somebody else ran: {dialog.message}"))
    page.on("pageerror", lambda error: sys.exit(f"a mistake in the page's own script: {error}"))
    sign_in(page, who)
    expect(page.get_by_role("heading", name="Cluster", exact=True)).to_be_visible()
    return page


def nobody_comes_in_without_a_token(browser):
    page = browser.new_page()
    for who, why in [("nobody", "unknown token"), ("carol", "expired")]:
        sign_in(page, who, "/runs")
        expect(page.get_by_role("alert")).to_contain_text(why)
    sign_in(page, "alice", "/runs")
    expect(page).to_have_url(f"{BASE}/runs")
    page.get_by_role("button", name="Sign out").click()
    page.goto(f"{BASE}/backups")
    expect(page.get_by_label("Token")).to_be_visible()


def every_page_is_light_and_for_everybody(browser):
    """Weight in bytes, and milliseconds until something is drawn, of the heaviest and slowest page."""
    heaviest, slowest = 0, 0.0
    for look, settings in LOOKS.items():
        page = person(browser, "alice", **settings)
        for path in PAGES:
            page.goto(f"{BASE}{path}", wait_until="load")
            weight = page.evaluate(WEIGHT)
            found = Axe().run(page)
            assert not found.violations_count, f"{look} {path}: {found.generate_report()}"
            heaviest = max(heaviest, weight)
            paint = page.evaluate("performance.getEntriesByName('first-contentful-paint')[0]?.startTime ?? 0")
            slowest = max(slowest, paint)
            name = path.strip("/") or "cluster"
            page.screenshot(path=f"{PICTURES}/{name}-{look}.png", full_page=True)
        page.context.close()
    assert heaviest < HEAVIEST, heaviest
    return {"bytes": heaviest, "first_paint_ms": round(slowest)}


def words_of_others_are_only_words(browser):
    page = person(browser, "bob")
    page.goto(f"{BASE}/healing")
    expect(page.get_by_text("Healing is paused for node6")).to_contain_text("<img src=x onerror=alert(1)>")
    page.goto(f"{BASE}/schedules")
    page.get_by_text("in the history").first.click()
    page.get_by_role("link", name=re.compile("^run ")).first.click()
    expect(page.get_by_role("heading", level=1)).to_contain_text("<b>greeting</b>")


def a_plan_is_looked_at_and_carried_out(browser):
    page = person(browser, "alice")
    page.goto(f"{BASE}/operations")
    page.get_by_text("Drain a node").click()
    form = page.locator("form[action='/operations/drain']")
    form.get_by_label("Node").select_option("node5")
    form.get_by_role("button", name="Show the plan").click()
    expect(page.get_by_text("nothing was changed")).to_be_visible(timeout=60_000)
    page.screenshot(path=f"{PICTURES}/plan-light.png", full_page=True)
    page.get_by_role("button", name="Run this plan").click()
    # From here on the page changes by itself.
    page.evaluate("window.mine = true")
    expect(page.locator("main p").first).to_contain_text("done", timeout=120_000)
    assert page.evaluate("window.mine"), "the page was loaded anew"
    page.goto(BASE)
    expect(page.get_by_role("row", name=re.compile("^node5 "))).to_contain_text("cordoned", timeout=30_000)


def a_backup_is_proven(browser):
    page = person(browser, "alice")
    page.goto(f"{BASE}/backups")
    page.get_by_role("button", name="Verify the newest backup").click()
    expect(page.locator("main p").first).to_contain_text("done", timeout=120_000)
    page.goto(f"{BASE}/backups")
    expect(page.get_by_role("cell", name=re.compile("^State: VERIFIED|^VERIFIED")).first).to_be_visible()


def a_plan_shows_what_etcd_can_lose(browser):
    page = person(browser, "alice")
    page.goto(f"{BASE}/operations")
    page.get_by_text("Replace a node").click()
    form = page.locator("form[action='/operations/replace-node']")
    form.locator("[name=node]").select_option("node3")
    form.get_by_label("Rebuild a healthy node").check()
    form.get_by_role("button", name="Show the plan").click()
    expect(page.get_by_role("img", name=re.compile("etcd failure tolerance after each step"))).to_be_visible(timeout=60_000)
    page.screenshot(path=f"{PICTURES}/quorum-light.png", full_page=True)


def a_run_is_ended(browser):
    page = person(browser, "alice")
    page.goto(f"{BASE}/schedules")
    page.locator("section", has_text="slow").get_by_role("button", name="Run now").click()
    page.goto(f"{BASE}/runs")
    link = page.get_by_role("link", name=re.compile("sleep 300"))
    expect(link.first).to_be_visible(timeout=30_000)
    link.first.click()
    page.get_by_role("button", name="Stop after the current step").click()
    expect(page.get_by_text("interrupted")).to_be_visible(timeout=60_000)


def who_may_only_look_changes_nothing(browser):
    page = person(browser, "bob")
    for path in ["/operations", "/backups", "/schedules"]:
        page.goto(f"{BASE}{path}")
        assert page.locator("main button").count() == 0, path
    status = page.evaluate("fetch('/operations/backup-create', {method: 'POST'}).then((answer) => answer.status)")
    assert status == 403, status
    alice = person(browser, "alice")
    # Another site: it can send no header that says that it is ours.
    answer = alice.context.request.post(f"{BASE}/operations/backup-create", headers={"origin": "https://evil.example"})
    assert answer.status == 403, answer.status


def the_page_says_that_etcd_is_gone(browser):
    page = person(browser, "alice")
    expect(page.locator(".banner.bad")).to_contain_text("etcd", timeout=60_000)
    page.screenshot(path=f"{PICTURES}/cluster-without-etcd.png", full_page=True)
    for path in PAGES:
        assert page.goto(f"{BASE}{path}").status == 200, path
    page.goto(f"{BASE}/schedules")
    expect(page.locator(".banner.bad")).to_contain_text("no scheduled job is started")
    expect(page.get_by_role("heading", name="greeting")).to_be_visible()


def main():
    with sync_playwright() as play:
        browser = play.chromium.launch(executable_path=shutil.which("chromium"), args=QUIET)
        os.makedirs(PICTURES, exist_ok=True)
        if WHEN == "without etcd":
            the_page_says_that_etcd_is_gone(browser)
            return browser.close()
        nobody_comes_in_without_a_token(browser)
        words_of_others_are_only_words(browser)
        who_may_only_look_changes_nothing(browser)
        a_plan_is_looked_at_and_carried_out(browser)
        a_backup_is_proven(browser)
        a_plan_shows_what_etcd_can_lose(browser)
        a_run_is_ended(browser)
        figures = json.dumps(every_page_is_light_and_for_everybody(browser))
        print(figures)
        with open(f"{PICTURES}/figures.json", "w", encoding="utf-8") as file:
            file.write(figures)
        browser.close()


main()
