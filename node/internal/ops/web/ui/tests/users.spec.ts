import { expect } from "@playwright/test";
import { mkdirSync, writeFileSync } from "node:fs";
import { audit } from "./support/audit";
import { region, rows, test } from "./support/fixtures";
import { send, set } from "./support/memcache";

test("the Requests page shows what each user consumes on all nodes", async ({ page, startCluster }, info) => {
  const file = info.outputPath("users");
  const limits = ["storage 1KiB", "connections 50", "requests 1000"].map((limit) => `limit <b>shop ${limit}\n`);
  mkdirSync(info.outputDir, { recursive: true });
  writeFileSync(file, `<b>shop:J0cZq1xk4mVt\nprefix <b>shop shop:\nidle:b7Wn2eLs9aQd\n${limits.join("")}`);
  const cluster = await startCluster({ env: { KAI_AUTH_FILE: file } });
  for (const i of [0, 1]) {
    await send(cluster.node(i), `${set("auth", "<b>shop J0cZq1xk4mVt")}${set(`shop:${i}`, "x".repeat(250))}get a\r\n`);
  }
  await page.goto(`${cluster.node(2).url}#/requests`);
  await expect(rows(page, "Users")).toContainText([
    /<b>shop.*512 B of 1 KiB.*50 connections, 1k\/s.*2 access_denied/,
    "idle",
  ]);
  await audit(page, "requests-users");
});

test("a user's warnings leave the charts on the screen", async ({ page, startCluster }, info) => {
  const file = info.outputPath("users");
  mkdirSync(info.outputDir, { recursive: true });
  writeFileSync(file, "<b>shop:J0cZq1xk4mVt\nprefix <b>shop shop:\nlimit <b>shop storage 1KiB\n");
  const cluster = await startCluster({ bucket: true, env: { KAI_AUTH_FILE: file } });
  const asShop = (commands: string) => send(cluster.node(0), set("auth", "<b>shop J0cZq1xk4mVt") + commands);
  let keys = 0;
  await expect.poll(() => asShop(set(`shop:${keys++}`, "x".repeat(2000)))).toContain("storage limit");
  await asShop("get a\r\nincr shop:0 x\r\nshutdown\r\n");
  await page.goto(cluster.node(0).url);
  const findings = region(page, "Findings");
  const ofShop = findings.getByRole("listitem", { includeHidden: true }).filter({ hasText: "user <b>shop" });
  await expect(ofShop).toHaveCount(5);
  await expect(findings.getByRole("listitem")).toBeInViewport();
  await expect(region(page, "Request rate")).toBeVisible();
  await expect(region(page, "Request rate")).toBeInViewport({ ratio: 1, timeout: 1000 });
  await audit(page, "overview-warnings");

  await findings.getByText(/\d+ more findings/).click();
  await expect(ofShop.filter({ visible: true })).toHaveCount(5);
  await audit(page, "overview-warnings-open");
});
