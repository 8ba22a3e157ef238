import { expect } from "@playwright/test";
import { audit } from "./support/audit";
import { fact, region, rows, short, signIn, test, verdict } from "./support/fixtures";
import { fill, send, set } from "./support/memcache";

test("the overview gives the verdict and charts the traffic", async ({ page, shared }) => {
  await fill(shared.node(0), 200, 100);
  await signIn(page, shared);
  await expect(verdict(page)).toHaveText("Healthy");
  await expect(fact(page, "Nodes up")).toHaveText("3 of 3");
  await expect(fact(page, "Under-replicated")).toHaveText("0");
  await expect(fact(page, "Records")).toHaveText(/^[1-9]/);
  const chart = (name: string) => region(page, name).getByRole("img");
  await expect(chart("Request rate"), "a rate needs an earlier sample").toHaveAccessibleName(/Writes: latest \d/);
  await fill(shared.node(0), 200, 100);
  await expect(chart("Request rate")).toHaveAccessibleName(/Writes: latest .*, peak [1-9]/);
  await expect(chart("Latency")).toHaveAccessibleName(/p99: latest [\d.]+ [µm]?s/);
  await expect(chart("Errors")).toHaveAccessibleName(/peak 0\/s/);
  await expect(chart("Refusals")).toHaveAccessibleName(/peak 0\/s/);
  await audit(page, "overview");

  await chart("Request rate").hover();
  await expect(page.locator(".u-cursor-x:not(.u-off)"), "the charts share their cursor").toHaveCount(4);
});

test("the nodes page lists every node, and leads to its details", async ({ page, shared }) => {
  await signIn(page, shared, "nodes");
  const { version } = await shared.get("status");
  await expect(rows(page, "Nodes")).toContainText(["zone-a", "zone-b", "zone-c"]);
  for (const row of await rows(page, "Nodes").all()) {
    await expect(row).toContainText(/Up.*\d%.*\d MiB/);
    await expect(row).toContainText(version);
  }
  await expect(rows(page, "Nodes").filter({ hasText: "this console" })).toHaveText([/kai-0/]);
  await expect(region(page, "Ownership").getByRole("img")).toHaveAccessibleName(/^64 partitions on 3 nodes/);
  await expect(rows(page, "Recent events")).not.toHaveCount(0);
  await audit(page, "nodes");

  await rows(page, "Nodes").getByRole("link").first().click();
  await expect(page.getByRole("heading", { level: 1 })).toHaveText(`Node ${short(shared.node(0).id)} (kai-0)`);
  await expect(rows(page, "Peer links")).toContainText(["Up", "Up"]);
  await expect(rows(page, "Ports").last()).toContainText("Credential required");
  await page.getByLabel("Filter settings").fill("KAI_ADMIN_TOKEN");
  await expect(rows(page, "Settings").first()).toContainText("KAI_ADMIN_");
  await expect(page.locator("body")).not.toContainText(shared.adminToken);
  await audit(page, "node");
});

test("requests come from all nodes, by batch, with a waterfall", async ({ page, startCluster }) => {
  // Each node limits how much it records, so the traffic of other tests could displace these requests.
  const cluster = await startCluster({ tokens: true, env: { KAI_TRACE_RATIO: "1" } });
  await send(cluster.node(1), "get a b c d e f g\r\n");
  await send(cluster.node(2), set("single", "value"));
  await signIn(page, cluster, "requests");
  const batchOf = (node: number, size: number) =>
    rows(page, "Client requests")
      .filter({ hasText: short(cluster.node(node).id) })
      .filter({ has: page.getByRole("cell", { name: String(size), exact: true }) })
      .first();
  await expect(batchOf(1, 7)).toContainText("get");
  await expect(batchOf(2, 1)).toContainText("stored");
  await batchOf(2, 1).getByRole("button").click();
  const steps = page.getByRole("table", { name: "Waterfall of set" }).locator("tbody tr");
  for (const node of [0, 1, 2]) {
    await expect(steps.filter({ hasText: `accept${short(cluster.node(node).id)}` })).not.toHaveCount(0);
  }
  await audit(page, "requests");

  await page.getByRole("button", { name: "Failed" }).click();
  await expect(region(page, "Client requests")).toContainText("No such request has been recorded");
  await expect(page).toHaveURL(/#\/requests\?class=failed$/);
});

test("a key with markup stays text in the top keys and the inspector", async ({ page, startCluster }) => {
  // Nodes sample fewer requests after heavy traffic, such as that of other tests.
  const cluster = await startCluster({ tokens: true });
  const key = `<img/src=x/onerror=alert(1)><b>&amp;"'#?%+`;
  await signIn(page, cluster, "keys");
  const link = (table: string) => rows(page, table).getByRole("link", { name: key, exact: true });
  await send(cluster.node(1), set(key, "v".repeat(5120)) + `get ${key}\r\n`.repeat(500));
  await expect(link("Hottest keys")).toBeVisible();
  await expect(link("Largest keys")).toBeVisible();

  const inspected = region(page, "Inspect a key").getByRole("heading", { level: 3 });
  await link("Hottest keys").click();
  await expect(inspected).toHaveText(key);
  await expect(rows(page, "Replicas")).toContainText([/Newest.*Present.*5 KiB/, /Newest/, /Newest/]);
  await audit(page, "keys");

  for (const [typed, state] of [
    ["never-written", "Absent"],
    [key, "Present"],
  ] as const) {
    await page.getByLabel("Key", { exact: true }).fill(typed);
    await page.keyboard.press("Enter");
    await expect(inspected).toHaveText(typed);
    await expect(rows(page, "Replicas").first()).toContainText(state);
  }
  await expect(page.getByRole("main").locator("img, b")).toHaveCount(0);
});

test("the inspector explains a key that cannot exist", async ({ page, shared, tolerate }) => {
  tolerate(/status of 400/);
  await signIn(page, shared, `keys?key=${"k".repeat(300)}`);
  await expect(page.getByRole("alert")).toContainText("250");
});
