// Takes the README's picture from a real cluster under load. `make screenshot` runs it.
import { expect } from "@playwright/test";
import { writeFile } from "node:fs/promises";
import { setTimeout as sleep } from "node:timers/promises";
import { fact, signIn, test, verdict } from "./support/fixtures";
import { send, set } from "./support/memcache";

const seconds = Number(process.env.LOAD_SECONDS ?? 300);
const keys = 5000;

test("screenshot", async ({ page, startCluster }) => {
  test.setTimeout((seconds + 300) * 1000);
  const env = { KAI_CLUSTER: "demo", KAI_PARTITIONS: "1024", KAI_BACKUP_CONTINUOUS: "5s" };
  const cluster = await startCluster({ tokens: true, bucket: true, env });
  await cluster.run("backup", "create");
  await cluster.run("backup", "drill");

  // Each node has one client, whose pace rises and falls.
  const began = Date.now();
  const stop = new AbortController();
  const clients = [0, 1, 2].map(async (node) => {
    while (!stop.signal.aborted) {
      const elapsed = (Date.now() - began) / 1000;
      const commands = Array.from({ length: 30 }, (_, i) => {
        const key = `item:${Math.floor(keys * Math.random() ** 3)}`;
        return i < 24 ? `get ${key}\r\n` : set(key, "x".repeat(100));
      });
      await send(cluster.node(node), commands.join(""));
      await sleep(40 + 12 * Math.sin(elapsed / 25) + 5 * Math.sin(elapsed / 7));
    }
  });

  try {
    await sleep(seconds * 1000);
    await page.setViewportSize({ width: 1360, height: 835 });
    await signIn(page, cluster);
    await expect(verdict(page)).toHaveText("Healthy");
    await expect(fact(page, "Requests")).toHaveText(/^[1-9]/);
    await expect(fact(page, "Unavailable")).toHaveText("0");
    await expect(page.locator(".loading")).toHaveCount(0);
    const picture = await page.screenshot();
    expect(picture.length).toBeLessThan(200_000);
    await writeFile(new URL("../../../../../../docs/console.png", import.meta.url), picture);
  } finally {
    stop.abort();
    await Promise.all(clients);
  }
});
