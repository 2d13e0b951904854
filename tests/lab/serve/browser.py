"""People at the page of `kopsrun serve`: a real browser, the real cluster of a lab. Prints what it measured, and keeps it with pictures."""

import contextlib
import json
import os
import pty
import re
import shutil
import subprocess
import sys
import time as clock
from datetime import datetime, timedelta
from pathlib import Path

from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import expect, sync_playwright

BASE, TOKENS, PICTURES, WHEN = sys.argv[1], json.loads(sys.argv[2]), sys.argv[3], sys.argv[4]
PAGES = ["/", "/history", "/drift", "/nodes/node4", "/runs", "/operations", "/backups", "/certificates", "/schedules", "/healing"]
DESKTOP, PHONE = {"width": 1440, "height": 900}, {"width": 390, "height": 844}
LOOKS = {
    "light": (DESKTOP, "light"),
    "dark": (DESKTOP, "dark"),
    "phone": (PHONE, "light"),
    "phone-dark": (PHONE, "dark"),
}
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
    context = browser.new_context(**({"viewport": DESKTOP} | look))
    page = context.new_page()
    page.on("dialog", lambda dialog: sys.exit(f"a script of somebody else ran: {dialog.message}"))
    page.on("pageerror", lambda error: sys.exit(f"a mistake in the page's own script: {error}"))
    page.on("console", lambda message: "Content Security Policy" in message.text and sys.exit(message.text))
    page.on("request", lambda request: request.url.startswith(f"{BASE}/") or sys.exit(f"a request left for {request.url}"))
    sign_in(page, who)
    expect(page.get_by_role("heading", name="Cluster", exact=True)).to_be_visible()
    return page


def inspect(page, name, audited=("light", "phone-dark")):
    """Keeps pictures of the page. It is accessible, and no wider than the screen."""
    for look, (size, colours) in reversed(LOOKS.items()):
        page.set_viewport_size(size)
        page.emulate_media(color_scheme=colours)
        page.screenshot(path=f"{PICTURES}/{name}-{look}.png", full_page=True)
        assert page.evaluate("document.documentElement.scrollWidth") <= size["width"], f"{name} is too wide for {look}"
        if look in audited:
            found = Axe().run(page)
            assert not found.violations_count, f"{look} {name}: {found.generate_report()}"


def every_control_is_reached_by_tab(page):
    page.reload()
    page.evaluate("document.querySelector('main').dataset.static = ''")
    count = page.evaluate("""() => {
        window.unvisited = new Set([...document.querySelectorAll('a, button, input, select, summary, [tabindex]')].filter((one) => one.checkVisibility()));
        addEventListener('keyup', ({ target }) => getComputedStyle(target).outlineStyle !== 'none' && unvisited.delete(target));
        return unvisited.size;
    }""")
    for _ in range(count):
        page.keyboard.press("Tab")
    left = page.evaluate("[...unvisited].filter((one) => one.isConnected).map((one) => one.outerHTML)")
    assert not left, (page.url, left)


def press_with_keyboard(page, control):
    expect(control).to_be_visible(timeout=120_000)
    for _ in range(150):
        page.keyboard.press("Tab")
        if control.evaluate("(one) => one === document.activeElement"):
            return page.keyboard.press("Enter")
    sys.exit(f"Tab doesn't reach {control}")


def wait_until_done(page):
    # A rotation restarts the control plane many times. After a timeout, the assertion shows the step that was running.
    with contextlib.suppress(AssertionError):
        expect(page.locator("main p").first).to_contain_text("with exit code", timeout=1_200_000)
    assert "done with exit code 0" in page.locator("main p").first.inner_text(), page.locator("main").inner_text()


def open_with_keyboard(page, name):
    press_with_keyboard(page, page.get_by_role("navigation", name="Pages").get_by_role("link", name=name))
    expect(page.get_by_role("heading", level=1)).to_have_text(name)


def run_with_keyboard(page, path, operation):
    page.goto(f"{BASE}{path}")
    press_with_keyboard(page, page.locator(f"#{operation} summary"))
    press_with_keyboard(page, page.locator(f"#{operation} button"))
    press_with_keyboard(page, page.get_by_role("button", name="Run this plan"))
    wait_until_done(page)


def a_deletion_is_undone(browser):
    page = person(browser, "alice")
    page.goto(f"{BASE}/backups")
    press_with_keyboard(page, page.get_by_role("button", name="Take a backup"))
    wait_until_done(page)
    page.goto(f"{BASE}/backups")
    expect(page.get_by_text("only on this controller")).to_be_visible()
    press_with_keyboard(page, page.get_by_role("link", name="what was deleted"))
    restore = page.get_by_role("button", name="Plan the restore of configmaps/prices")
    expect(restore).to_be_visible()
    inspect(page, "deleted")
    assert person(browser, "bob").request.get(page.url).status == 403
    press_with_keyboard(page, restore)
    press_with_keyboard(page, page.get_by_role("button", name="Run this plan"))
    wait_until_done(page)


def the_authorities_are_rotated(browser):
    page = person(browser, "alice")
    page.goto(f"{BASE}/drift")
    expect(page.locator(".banner", has_text="edited by hand")).to_contain_text("maxPods", timeout=60_000)
    inspect(page, "drift-of-settings")
    a_backup_is_proven(browser)
    run_with_keyboard(page, "/certificates", "rotate-certificates")
    page.goto(f"{BASE}/certificates")
    expect(page.get_by_text("A rotation of the CAs is under way")).to_be_visible(timeout=60_000)
    inspect(page, "rotation")
    run_with_keyboard(page, "/certificates", "commit-rotation")
    page.goto(BASE)
    expect(page.get_by_text("No problems found")).to_be_visible(timeout=60_000)


def a_node_is_fenced(browser):
    page = person(browser, "alice")
    run_with_keyboard(page, "/nodes/node4", "fence")
    page.goto(f"{BASE}/nodes/node4")
    expect(page.locator("main p").first).to_contain_text("fenced")
    inspect(page, "fenced")
    run_with_keyboard(page, "/nodes/node4", "unfence")


def a_link_signs_in_once(browser):
    Path("link.yml").write_text("serve: {listen: '127.0.0.1:0'}", encoding="utf-8")
    terminal, its_end = pty.openpty()
    state = {"XDG_STATE_HOME": os.path.abspath("link")}
    words = [os.environ["KOPSRUN"], "serve", "--config", "link.yml"]
    with subprocess.Popen(words, stdout=its_end, stderr=subprocess.PIPE, text=True, env=os.environ | state) as daemon:
        os.close(its_end)
        try:
            with open(terminal, encoding="utf-8") as lines:
                link = next(line.strip() for line in lines if "/login?code=" in line)
                first, second = browser.new_page(), browser.new_page()
                first.goto(link)
                expect(first.get_by_role("button", name="Sign out owner")).to_be_visible()
                second.goto(link)
                expect(second.get_by_role("alert")).to_contain_text("already used")
                inspect(second, "login")
                first.close()
        finally:
            daemon.kill()
        assert "kops_" not in daemon.stderr.read()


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
    page = person(browser, "alice")
    for path in PAGES:
        page.goto(f"{BASE}{path}", wait_until="load")
        expect(page).to_have_title(re.compile(" · shop · "))
        expect(page.get_by_role("banner")).to_contain_text("shop")
        heaviest = max(heaviest, page.evaluate(WEIGHT))
        paint = page.evaluate("performance.getEntriesByName('first-contentful-paint')[0]?.startTime ?? 0")
        slowest = max(slowest, paint)
        inspect(page, path.split("/")[1] or "cluster")
        every_control_is_reached_by_tab(page)
    assert heaviest < HEAVIEST, heaviest
    return {"bytes": heaviest, "first_paint_ms": round(slowest)}


def words_of_others_are_only_words(browser):
    for name in "bob", "alice":
        page = person(browser, name)
        page.goto(f"{BASE}/healing")
        expect(page.get_by_text("Healing is paused for node6")).to_contain_text("<img src=x onerror=alert(1)>")
    # Only an operator sees the options of a run.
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
    expect(page.locator("main p").first).to_contain_text("waiting for your decision")
    inspect(page, "plan")
    page.get_by_role("button", name="Run this plan").click()
    # From here on the page changes by itself.
    page.evaluate("window.mine = true")
    expect(page.locator("main p").first).to_contain_text("done", timeout=120_000)
    assert page.evaluate("window.mine"), "the page was loaded anew"
    page.goto(BASE)
    expect(page.get_by_role("row", name=re.compile("^node5 "))).to_contain_text("cordoned", timeout=30_000)
    page.get_by_role("link", name="node5", exact=True).click()
    page.get_by_text("Uncordon node5").click()
    page.locator("#uncordon").get_by_role("button", name="Start").click()
    expect(page).to_have_url(f"{BASE}/nodes/node5", timeout=30_000)
    expect(page.get_by_role("row", name=re.compile("^Ready "))).to_contain_text("True")
    expect(page.locator("#uncordon")).to_have_count(0)


def a_node_has_a_page(browser):
    page = person(browser, "bob")
    pods = 0
    for number in [1, 4, 5, 6]:
        page.goto(f"{BASE}/nodes/node{number}")
        expect(page.get_by_role("meter", name="Memory requested")).to_be_visible()
        pods += page.get_by_role("row").filter(has_text="Deployment web").count()
    assert pods == 3, pods
    assert page.goto(f"{BASE}/nodes/nobody").status == 404


def runs_are_searched(browser):
    page = person(browser, "bob", timezone_id="Asia/Tokyo")
    page.goto(f"{BASE}/runs")
    page.get_by_label("Search").fill("ALICE drain")
    page.get_by_role("button", name="Filter").click()
    expect(page.locator("tbody tr")).to_have_count(1)
    time = page.locator("tbody time").first
    in_tokyo = datetime.strptime(time.get_attribute("datetime"), "%Y-%m-%dT%H:%M:%SZ") + timedelta(hours=9)
    expect(time).to_contain_text(in_tokyo.strftime("%Y-%m-%d %H:%M"))
    page.get_by_label("State").select_option("plan")
    page.get_by_role("button", name="Filter").click()
    expect(page.locator("tbody tr")).to_contain_text("plan, done")
    page.get_by_label("State").select_option("unsuccessful")
    page.get_by_role("button", name="Filter").click()
    expect(page.get_by_text("No run matches")).to_be_visible()


def one_pause_is_resumed(browser):
    page = person(browser, "alice")
    page.goto(f"{BASE}/healing")
    expect(page.get_by_text("Plan mode")).to_be_visible()
    expect(page.get_by_role("row", name=re.compile("^node4 "))).to_contain_text("healthy", timeout=30_000)
    of_rule = page.locator(".banner", has_text="rule everything")
    page.get_by_label("Reason").fill("half a sentence")
    page.get_by_role("heading", level=1).click()
    # Somebody else resumes it: the page changes around what is typed.
    other = person(browser, "alice")
    other.goto(f"{BASE}/healing")
    other.locator(".banner", has_text="rule everything").get_by_role("button", name="Resume").click()
    expect(of_rule).to_have_count(0, timeout=30_000)
    expect(page.get_by_text("Healing is paused for node6")).to_be_visible()
    expect(page.get_by_label("Reason")).to_have_value("half a sentence")


def good_certificates_are_hidden(browser):
    page = person(browser, "bob")
    page.goto(f"{BASE}/certificates")
    shown = page.locator("tbody tr").count()
    link = page.get_by_role("link", name="without problems")
    hidden = int(re.search(r"\d+", link.inner_text())[0])
    link.click()
    expect(page.locator("tbody tr")).to_have_count(shown + hidden)


def a_backup_is_proven(browser):
    page = person(browser, "alice")
    page.goto(f"{BASE}/backups")
    page.get_by_role("button", name="Verify the newest backup").click()
    expect(page.locator("main p").first).to_contain_text("done", timeout=120_000)
    page.goto(f"{BASE}/backups")
    expect(page.get_by_role("cell", name=re.compile("^State: VERIFIED|^VERIFIED")).first).to_be_visible()


def backups_are_opened_and_compared(browser):
    page = person(browser, "alice")
    page.goto(f"{BASE}/backups")
    expect(page.locator("tbody a").nth(1)).to_be_visible(timeout=120_000)
    page.locator("tbody a").first.click()
    expect(page.get_by_role("listitem").filter(has_text="deployments")).to_be_visible()
    inspect(page, "backup")
    page.get_by_role("button", name="Compare").click()
    expect(page.get_by_role("rowheader", name="configmaps", exact=True)).to_be_visible()
    assert "/registry/" in page.content()
    inspect(page, "compare")
    viewer = person(browser, "bob")
    viewer.goto(page.url)
    expect(viewer.get_by_role("rowheader", name="configmaps", exact=True)).to_be_visible()
    assert "/registry/" not in viewer.content()
    page.go_back()
    page.get_by_role("link", name="Browse the objects").click()
    expect(page.get_by_role("link", name="kube-system")).to_be_visible(timeout=60_000)
    inspect(page, "objects")
    page.get_by_role("link", name="kube-system").click()
    expect(page.get_by_role("row").filter(has_text="serviceaccounts/default")).to_contain_text("exists", timeout=60_000)
    assert viewer.request.get(page.url).status == 403


def plan_replacement(page):
    """From the first page to the question, which shows the fingerprint that the machine's console does."""
    press_with_keyboard(page, page.get_by_role("link", name="Inspect or replace node3"))
    expect(page.locator("main p").first).to_contain_text("NotReady", timeout=120_000)
    expect(page.get_by_text("unhealthy (")).to_be_visible(timeout=60_000)
    inspect(page, "dead-node")
    press_with_keyboard(page, page.locator("#replace-node").get_by_role("button", name="Show the plan"))
    expect(page.get_by_role("button", name="This is the new machine")).to_be_visible(timeout=60_000)
    expect(page.get_by_role("button", name="Run this plan")).to_have_count(0)
    known, new = page.locator(".keys dd").all()
    expect(known).to_contain_text("SHA256:")
    expect(new).to_contain_text(Path("console.txt").read_text(encoding="utf-8"))
    above, below = known.bounding_box(), new.bounding_box()
    assert above["x"] == below["x"] and above["y"] < below["y"], (above, below)


def both_fingerprints_are_shown(browser):
    page = person(browser, "alice")
    plan_replacement(page)
    inspect(page, "host-key")
    Path("plan.txt").write_text(page.url, encoding="utf-8")
    viewer = person(browser, "bob")
    viewer.goto(page.url)
    expect(viewer.locator(".keys")).to_be_visible()
    assert viewer.locator("main button").count() == 0
    for path in ["/healing", "/history", "/certificates", "/"]:
        page.goto(f"{BASE}{path}")
        inspect(page, f"dead-{path[1:] or 'cluster'}")
    expect(page.locator("#tile-node3.bad")).to_contain_text("etcd unhealthy")
    # The forecast from before the failure is no longer true, and node3's certificates are unknown.
    expect(page.locator("#tile-node1")).not_to_contain_text("if it dies: replaceable")
    expect(page.locator("#stat-certificates .good")).to_have_count(0)


def only_the_shown_key_is_accepted(browser):
    page = person(browser, "alice")
    page.goto(Path("plan.txt").read_text(encoding="utf-8"))
    page.get_by_role("button", name="This is the new machine").click()
    expect(page.locator(".banner.bad")).to_contain_text("a different host key", timeout=60_000)
    assert page.locator("main button").count() == 0
    inspect(page, "other-key")


def a_dead_node_is_replaced(browser):
    page = person(browser, "alice")
    plan_replacement(page)
    press_with_keyboard(page, page.get_by_role("button", name="This is the new machine"))
    press_with_keyboard(page, page.get_by_role("button", name="Run this plan"))
    task = page.locator(".timeline details").first
    task.locator("summary").first.click(timeout=120_000)
    tasks = page.locator("details").count()
    home = page.request.get(BASE).text()
    assert "Running: " in home and "steps done" in home and "Inspect or replace" not in home, home
    expect(page.get_by_role("heading", level=1)).to_contain_text("Replace")
    # The README's picture.
    watcher = person(browser, "alice")
    watcher.goto(page.url)
    expect(watcher.locator(".timeline .running", has_text="Join node3")).to_be_visible(timeout=300_000)
    watcher.screenshot(path=f"{PICTURES}/replacing.png")
    watcher.close()
    expect(page.locator("main p").first).to_contain_text("with exit code", timeout=300_000)
    expect(page.locator("main p").first).to_contain_text("done")
    assert page.locator("details").count() > tasks, "the page never changed around the open task"
    expect(task).to_have_attribute("open", "")
    expect(page.locator(".timeline .bar")).to_have_count(page.locator(".timeline ol > li").count())
    inspect(page, "replaced")
    open_with_keyboard(page, "Cluster")
    expect(page.get_by_text("No problems found")).to_be_visible(timeout=60_000)

    open_with_keyboard(page, "History")
    events = page.locator(".events li")
    expect(events.filter(has_text=re.compile("Incident.*etcd3", re.S))).to_contain_text("resolved")
    expect(page.locator("#size-plot canvas")).to_be_visible()
    inspect(page, "history-after-incident")
    replacement = events.filter(has_text="replace-node node3").filter(has_text="done")
    press_with_keyboard(page, replacement.get_by_role("link"))
    expect(page.get_by_role("heading", level=1)).to_contain_text("Replace")


def two_nodes_are_patched(browser):
    page = person(browser, "alice")
    open_with_keyboard(page, "Operations")
    press_with_keyboard(page, page.locator("#patch summary"))
    page.keyboard.press("Tab")
    page.keyboard.type("node4,node5")
    page.keyboard.press("Enter")
    expect(page.get_by_role("button", name="Run this plan")).to_be_visible(timeout=120_000)
    expect(page.locator(".impacts")).to_contain_text(re.compile("REBOOT.*DRAIN.*TIME", re.S))
    inspect(page, "patch-plan")

    watcher = person(browser, "bob")
    expect(watcher.locator("#tile-node4")).to_contain_text(re.compile(r"\d updates"), timeout=60_000)
    press_with_keyboard(page, page.get_by_role("button", name="Run this plan"))
    expect(page.locator(".rollout")).to_contain_text("node5: next", timeout=120_000)
    expect(watcher.locator("#tile-node4.busy")).to_be_visible(timeout=120_000)
    expect(page.locator(".rollout")).to_contain_text("1 of 2 done, 1 in work", timeout=300_000)
    page.screenshot(path=f"{PICTURES}/patching.png")
    wait_until_done(page)
    expect(page.locator(".rollout")).to_contain_text("2 of 2 done")
    expect(page.locator(".timeline .phase.drain")).to_have_count(2)
    inspect(page, "patched")
    expect(watcher.locator("#tile-node4")).to_contain_text("no updates", timeout=60_000)


def a_plan_shows_what_etcd_can_lose(browser):
    page = person(browser, "alice")
    page.goto(f"{BASE}/operations")
    page.get_by_text("Replace a node").click()
    form = page.locator("form[action='/operations/replace-node']")
    form.locator("[name=node]").select_option("node3")
    form.get_by_label("Rebuild a healthy node").check()
    form.get_by_role("button", name="Show the plan").click()
    expect(page.get_by_role("img", name=re.compile("2 of 2 voters healthy")).first).to_be_visible(timeout=60_000)
    inspect(page, "quorum")


def the_loss_of_a_node_is_predicted(browser):
    page = person(browser, "alice")
    expect(page.locator("#tile-node1")).to_contain_text("if it dies: replaceable", timeout=300_000)
    expect(page.locator(".routes")).to_contain_text("API endpoint of")
    expect(page.locator("#topology").get_by_text("etcd leader")).to_have_count(1)
    inspect(page, "three-members")
    page.locator("#tile-node1").click()
    expect(page.locator("#loss")).to_contain_text("etcd keeps its quorum")
    inspect(page, "control-plane-node")
    press_with_keyboard(page, page.get_by_role("link", name="Open the replacement"))
    expect(page.locator("#replace-node").get_by_role("button", name="Show the plan")).to_be_visible()


def a_run_is_ended(browser):
    page = person(browser, "alice")
    page.goto(f"{BASE}/schedules")
    page.locator("section", has_text="slow").get_by_role("button", name="Run now").click()
    page.goto(f"{BASE}/runs")
    link = page.get_by_role("link", name=re.compile("sleep 300"))
    expect(link.first).to_be_visible(timeout=30_000)
    link.first.click()
    page.get_by_role("button", name="Stop after the current step").click()
    expect(page.locator("main p").first).to_contain_text("interrupted", timeout=60_000)


def who_may_only_look_changes_nothing(browser):
    page = person(browser, "bob")
    for path in ["/", "/operations", "/backups", "/schedules", "/nodes/node4", "/healing"]:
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
    began = clock.monotonic()
    seconds = {"first page": page.evaluate("performance.getEntriesByType('navigation')[0].domInteractive") / 1000}
    expect(page.locator(".banner.bad")).to_contain_text("etcd", timeout=60_000)
    seconds["noticed"] = clock.monotonic() - began
    inspect(page, "cluster-without-etcd")
    page.goto(f"{BASE}/nodes/node4")
    inspect(page, "node-without-etcd")
    assert not re.search("Error|client error", page.locator("main").inner_text())
    expect(page.locator("details[open]")).to_have_count(0)
    for path in PAGES:
        began = clock.monotonic()
        assert page.goto(f"{BASE}{path}").status == 200, path
        seconds[path] = clock.monotonic() - began
    Path(f"{PICTURES}/without-etcd.json").write_text(json.dumps(seconds), encoding="utf-8")
    page.goto(f"{BASE}/schedules")
    expect(page.locator(".banner.bad")).to_contain_text("no scheduled job is started")
    expect(page.get_by_role("heading", name="greeting")).to_be_visible()
    page.goto(f"{BASE}/backups")
    page.get_by_role("row").filter(has_text=re.compile("VERIFIED")).get_by_role("link").first.click()
    page.get_by_text("Restore etcd").click()
    page.get_by_role("button", name="Show the plan").click()
    expect(page.get_by_role("button", name="Run this plan")).to_be_visible(timeout=120_000)
    inspect(page, "restore")

    page.goto(BASE)
    press_with_keyboard(page, page.get_by_role("button", name="Plan the recovery"))
    expect(page.get_by_role("button", name="Run this plan")).to_be_visible(timeout=120_000)
    inspect(page, "recovery-plan")
    press_with_keyboard(page, page.get_by_role("button", name="Run this plan"))
    wait_until_done(page)
    inspect(page, "recovered")


def two_lost_members_are_recovered(browser):
    page = person(browser, "alice")
    expect(page.locator("#tile-node1")).to_contain_text("can't be read", timeout=120_000)
    expect(page.locator("#tile-node3")).to_contain_text("etcd is unhealthy", timeout=60_000)
    press_with_keyboard(page, page.get_by_role("button", name="Plan the recovery"))
    for node in "node1", "node2":
        expect(page.locator("#host-key h2")).to_contain_text(node, timeout=120_000)
        expect(page.locator(".keys dd").last).to_contain_text(Path(f"{node}.txt").read_text(encoding="utf-8"))
        expect(page.get_by_role("button", name="Run this plan")).to_have_count(0)
        inspect(page, "recovery-key")
        press_with_keyboard(page, page.get_by_role("button", name="This is the new machine"))

    consent = page.get_by_role("button", name="Run this plan and accept the loss")
    expect(consent).to_be_visible(timeout=120_000)
    inspect(page, "recovery-with-loss")
    press_with_keyboard(page, consent)
    expect(page.get_by_role("heading", name=re.compile("^Replace node2"))).to_be_visible(timeout=600_000)
    wait_until_done(page)
    inspect(page, "recovered-with-loss")


def before_a_disaster(browser):
    a_backup_is_proven(browser)
    a_plan_shows_what_etcd_can_lose(browser)
    the_loss_of_a_node_is_predicted(browser)


SITUATIONS = {
    "with three members": before_a_disaster,
    "with a new machine": both_fingerprints_are_shown,
    "with another machine": only_the_shown_key_is_accepted,
    "after a deletion": a_deletion_is_undone,
    "after a leak": the_authorities_are_rotated,
    "with a BMC": a_node_is_fenced,
    "to replace": a_dead_node_is_replaced,
    "with updates": two_nodes_are_patched,
    "without etcd": the_page_says_that_etcd_is_gone,
    "with two new machines": two_lost_members_are_recovered,
}


def main():
    # A busy machine is no failure.
    expect.set_options(timeout=30_000)
    with sync_playwright() as play:
        browser = play.chromium.launch(executable_path=shutil.which("chromium"), args=QUIET)
        os.makedirs(PICTURES, exist_ok=True)
        if WHEN in SITUATIONS:
            SITUATIONS[WHEN](browser)
            return browser.close()
        for check in [
            a_link_signs_in_once,
            nobody_comes_in_without_a_token,
            words_of_others_are_only_words,
            who_may_only_look_changes_nothing,
            a_node_has_a_page,
            a_plan_is_looked_at_and_carried_out,
            runs_are_searched,
            one_pause_is_resumed,
            good_certificates_are_hidden,
            a_backup_is_proven,
            a_run_is_ended,
            backups_are_opened_and_compared,
        ]:
            check(browser)
            # Open pages keep asking for themselves.
            for context in browser.contexts:
                context.close()
        figures = json.dumps(every_page_is_light_and_for_everybody(browser))
        print(figures)
        with open(f"{PICTURES}/figures.json", "w", encoding="utf-8") as file:
            file.write(figures)
        browser.close()


main()
