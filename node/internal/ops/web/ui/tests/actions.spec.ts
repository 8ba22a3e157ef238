import { expect } from "@playwright/test";
import { audit } from "./support/audit";
import { fact, region, rows, signIn, test, visit } from "./support/fixtures";
import { fill } from "./support/memcache";
import { withServer } from "./support/server";

test("a snapshot starts only after confirmation, and appears with its verify and drill", async ({ page, shared }) => {
  const posts: string[] = [];
  page.on("request", (request) => request.method() === "POST" && posts.push(request.url()));
  await fill(shared.node(0), 200, 100);
  await signIn(page, shared, "backups");
  await expect(fact(page, "Last verify")).toContainText("Never run");
  await expect(rows(page, "Snapshots")).toContainText([/Complete.*Scheduled/]);

  const button = page.getByRole("button", { name: "Take a snapshot" });
  await button.click();
  await expect(page.getByRole("button", { name: "Cancel" })).toBeFocused();
  await page.keyboard.press("Escape");
  await expect(button).toBeFocused();
  await expect(page.locator("dialog")).toHaveCount(0);
  expect(posts).toEqual([]);

  await button.click();
  await page.getByRole("button", { name: "Start snapshot" }).click();
  await expect(page.getByRole("main").getByRole("status").first()).toContainText("is complete");
  expect(posts).toHaveLength(1);
  await expect(rows(page, "Snapshots").first()).toContainText(/Complete.*Manual/);

  await shared.run("backup", "verify");
  await shared.run("backup", "drill");
  await expect(fact(page, "Last verify")).toContainText("Passed");
  await expect(fact(page, "Last drill")).toContainText("Passed");
  await expect(fact(page, "Point in time")).toContainText(/\d:\d\d to /);
  await expect(region(page, "Timeline").getByRole("img")).toHaveAccessibleName(/^2 snapshots and [1-9]/);
  await audit(page, "backups");
});

test("a drain shows its plan, waits for confirmation, and can be stopped", async ({ page, startCluster }) => {
  const cluster = await startCluster({ tokens: true, size: 4, env: { KAI_TRACE_SLOW: "100us" } });
  const { id } = cluster.node(3);
  const drained = async () => (await cluster.get("status", cluster.node(3))).draining ?? false;
  await fill(cluster.node(0), 200, 100);
  await signIn(page, cluster, `nodes/${id}`);
  await page.getByRole("button", { name: "Drain…" }).click();
  await expect(fact(page, "Moves")).toHaveText(/^[1-9]\d* partitions/);
  await audit(page, "drain");
  expect(await drained()).toBe(false);

  await page.getByRole("button", { name: "Drain node" }).click();
  await expect(fact(page, "State")).toHaveText("Draining");
  expect(await drained()).toBe(true);
  await expect(fact(page, "Partitions")).toHaveText("0");

  await page.getByRole("button", { name: "Stop draining…" }).click();
  await page.getByRole("dialog").getByRole("button", { name: "Stop draining" }).click();
  await expect(fact(page, "State")).toHaveText("Up");
  expect(await drained()).toBe(false);

  await test.step("the requests that moved the partitions are listed apart", async () => {
    await visit(page, "Requests");
    await expect(rows(page, "Internal requests")).not.toHaveCount(0);
    await expect(rows(page, "Client requests").filter({ hasNotText: "set" })).toHaveCount(0);
  });
});

test("a drain that would leave too few nodes cannot be confirmed", async ({ page, shared }) => {
  await signIn(page, shared, `nodes/${shared.node(1).id}`);
  await page.getByRole("button", { name: "Drain…" }).click();
  await expect(page.getByRole("dialog")).toContainText("This node cannot be drained");
  await expect(page.getByRole("button", { name: "Drain node" })).toBeDisabled();
});

test("a page of another origin cannot start a snapshot", async ({ page, startCluster, tolerate }) => {
  // Without tokens, the origin is all that tells the console from another page in the same browser.
  const cluster = await startCluster({ bucket: true, size: 1, env: { KAI_QUORUM: "1:1:1", KAI_BACKUP_INTERVAL: "0" } });
  const target = `${cluster.node(0).url}api/backups/snapshot?confirm=kai`;
  const post = (url: string) =>
    fetch(url, { method: "POST", headers: { "Kai-Action": "1" } }).then(
      (response) => response.status,
      () => "blocked",
    );
  tolerate(/api\/backups\/snapshot|favicon/);

  await withServer(
    (_, response) =>
      response.setHeader("Content-Type", "text/html").end(`<form method="post" action="${target}"><button>`),
    async (origin) => {
      await page.goto(origin);
      expect(await page.evaluate(post, target)).toBe("blocked");
      const [response] = await Promise.all([page.waitForResponse(target), page.getByRole("button").click()]);
      expect(response.status()).toBe(403);
      await page.waitForURL(target);
      // The node refuses as well, should a browser ever send the header without asking first.
      const direct = await page.request.post(target, { headers: { "Kai-Action": "1", Origin: origin } });
      expect(direct.status()).toBe(403);
    },
  );

  await page.goto(`${cluster.node(0).url}#/backups`);
  await expect(region(page, "Snapshots")).toContainText("The bucket has no snapshot");
  await page.getByRole("button", { name: "Take a snapshot" }).click();
  await page.getByRole("button", { name: "Start snapshot" }).click();
  await expect(rows(page, "Snapshots")).toContainText(["Complete"]);
});
