import { expect } from "@playwright/test";
import { audit } from "./support/audit";
import { fact, region, rows, short, test, verdict, visit } from "./support/fixtures";
import { fill } from "./support/memcache";

test("the console follows a node going down, the loss of quorum, and the loss of its own node", async ({
  page,
  startCluster,
  tolerate,
}) => {
  const cluster = await startCluster();
  await fill(cluster.node(0), 10, 100);
  await page.goto(cluster.node(0).url);
  await expect(verdict(page)).toHaveText("Healthy");

  await test.step("a node is down", async () => {
    const lost = short(cluster.node(2).id);
    await cluster.kill(cluster.node(2));
    await expect(verdict(page)).toHaveText("Degraded");
    await expect(region(page, "Verdict")).toContainText("Next step");
    await expect(fact(page, "Nodes up")).toHaveText("2 of 3");
    await expect(fact(page, "Under-replicated")).toHaveText("64");
    await expect(region(page, "Findings")).toContainText(lost);
    await audit(page, "overview-degraded");

    await visit(page, "Nodes and ring");
    await expect(rows(page, "Nodes").first()).toContainText(new RegExp(`${lost} kai-2.*Down`));
    await expect(region(page, "Ownership")).toContainText("Down or failing 1 node");
    await expect(region(page, "Recent events")).toContainText(lost);
    await audit(page, "nodes-degraded");

    await page.goto(`${cluster.node(0).url}#/keys?key=item:1`);
    await expect(rows(page, "Replicas").filter({ hasText: lost })).toContainText("Unreachable");
    await visit(page, "Backups");
    await expect(page.getByRole("main")).toContainText("Backups are off");
  });

  await test.step("the quorum is lost", async () => {
    await visit(page, "Overview");
    await cluster.kill(cluster.node(1));
    await expect(verdict(page)).toHaveText("Unavailable");
    await expect(region(page, "Verdict")).toContainText(/quorum[^]*Next step/);
    await expect(fact(page, "Nodes up")).toHaveText("1 of 3");
    await expect(fact(page, "Unavailable")).toHaveText("64");
    await expect(page).toHaveTitle(/^Unavailable/);
    await audit(page, "overview-unavailable");

    await expect(region(page, "Verdict")).toContainText("2 nodes are down");
    const { cause } = await cluster.get("health");
    await expect(page.getByText("Restart the failed nodes"), "the next step is not repeated").toHaveCount(1);
    for (const name of ["Requests", "Backups", "Keys", "Nodes and ring"]) {
      await visit(page, name);
      await expect(region(page, "Verdict")).toContainText(cause);
      await expect(region(page, "Verdict")).toContainText("Next step: Restart");
      if (name === "Keys") await expect(page.getByRole("main")).toContainText(/No data from .*kai-1.*down/);
    }
    await expect(region(page, "Ownership")).toContainText("Down or failing 2 nodes");
    await audit(page, "nodes-unavailable");
    await visit(page, "Overview");
  });

  await test.step("the serving node is gone", async () => {
    tolerate(/net::ERR_/);
    await cluster.kill(cluster.node(0));
    await expect(page.getByRole("main")).toContainText("may be out of date");
    await expect(verdict(page)).toHaveText("Unknown");
    await expect(page.locator(".good")).toHaveCount(0);
    await audit(page, "overview-stale");
  });
});

test("nothing stays green while the node hangs, and the page recovers with it", async ({ page, startCluster }) => {
  const cluster = await startCluster({ size: 1, env: { KAI_QUORUM: "1:1:1" } });
  await page.goto(cluster.node(0).url);
  await expect(verdict(page)).toHaveText("Healthy");
  cluster.node(0).process.kill("SIGSTOP");
  await expect(page.getByRole("main")).toContainText("may be out of date");
  await expect(verdict(page)).toHaveText("Unknown");
  await expect(page.locator(".good")).toHaveCount(0);
  cluster.node(0).process.kill("SIGCONT");
  await expect(verdict(page)).toHaveText("Healthy");
  await expect(page.getByRole("main")).not.toContainText("may be out of date");
});

test("a new node shows as rebalancing, with progress", async ({ page, startCluster }) => {
  // The new node gets about 48 MiB at 1 MiB/s, so the moves last at least 48 s on any machine.
  const cluster = await startCluster({ env: { KAI_TRANSFER_RATE: "1MiB", KAI_MOVES: "2" } });
  await fill(cluster.node(0), 1536, 65536);
  await page.goto(`${cluster.node(0).url}#/nodes`);
  await expect(region(page, "Rebalancing")).toContainText("No partition is moving");

  const added = await cluster.add();
  const progress = page.getByRole("progressbar", { name: "Partitions in place" });
  const placed = async () => Number(await progress.getAttribute("value"));
  await expect(fact(page, "To")).toContainText(short(added.id));
  const before = await placed();
  await expect.poll(placed).toBeGreaterThan(before);
  await expect(rows(page, "Nodes")).toHaveCount(4);
  await expect(region(page, "Ownership")).toContainText(/Moving [1-9]/);
  await expect(region(page, "Recent events")).toContainText(/rebalancing/i);
  await audit(page, "nodes-rebalancing");
});
