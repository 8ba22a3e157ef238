import { test as base, expect, type Page } from "@playwright/test";
import { writeFile } from "node:fs/promises";
import { Cluster, type ClusterOptions } from "./cluster";

interface Fixtures {
  /** Starts a cluster that only this test uses. */
  startCluster: (options?: ClusterOptions) => Promise<Cluster>;
  /**
   * Every test fails on a script error, a policy violation, a failed request, or a request to another origin.
   * A test that provokes such a message declares it by calling this function.
   */
  tolerate: (message: RegExp) => void;
}

interface WorkerFixtures {
  /** A healthy cluster with tokens and a bucket, which records every request. Tests must leave it healthy. */
  shared: Cluster;
}

export const test = base.extend<Fixtures, WorkerFixtures>({
  shared: [
    // eslint-disable-next-line no-empty-pattern -- Playwright reads a fixture's dependencies from the pattern
    async ({}, provide) => {
      const env = { KAI_TRACE_RATIO: "1", KAI_BACKUP_INTERVAL: "365d", KAI_BACKUP_CONTINUOUS: "2s" };
      const cluster = new Cluster({ tokens: true, bucket: true, env });
      try {
        await cluster.start();
        await provide(cluster);
      } finally {
        await cluster.stop();
      }
    },
    { scope: "worker", timeout: 300_000 },
  ],

  startCluster: async ({ page }, provide, info) => {
    const clusters: Cluster[] = [];
    await provide(async (options = {}) => {
      const cluster = new Cluster(options);
      clusters.push(cluster);
      await cluster.start();
      return cluster;
    });
    const failed = info.status !== "passed";
    if (failed) await page.screenshot({ path: info.outputPath("page.png"), fullPage: true }).catch(console.error);
    await page.close(); // or its polls would fail
    for (const [i, cluster] of clusters.entries()) {
      if (failed) await writeFile(info.outputPath(`cluster-${i}.log`), cluster.logs());
      await cluster.stop();
    }
  },

  tolerate: [
    async ({ page }, provide) => {
      const problems: string[] = [];
      const tolerated = [/status of 401 .*api\/session$/]; // how the console learns that it needs a token
      page.on("pageerror", (error) => problems.push(String(error.stack)));
      page.on("console", (message) => {
        if (message.type() === "error") problems.push(`${message.text()} ${message.location().url}`);
      });
      page.on("request", (request) => {
        if (!request.isNavigationRequest() && new URL(request.url()).origin !== new URL(page.url()).origin) {
          problems.push(`request to another origin: ${request.url()}`);
        }
      });
      await provide((message) => tolerated.push(message));
      expect(problems.filter((problem) => !tolerated.some((message) => message.test(problem)))).toEqual([]);
    },
    { auto: true },
  ],
});

export async function submitToken(page: Page, token: string): Promise<void> {
  await page.getByLabel("Token").fill(token);
  await page.keyboard.press("Enter");
}

/** Opens a page of the first node's console and signs in. */
export async function signIn(page: Page, cluster: Cluster, path = "", token = cluster.adminToken): Promise<void> {
  await page.goto(`${cluster.node(0).url}#/${path}`);
  await submitToken(page, token);
  await expect(page.getByRole("button", { name: "Sign out" })).toBeVisible();
}

export const visit = (page: Page, name: string) => page.getByRole("navigation").getByRole("link", { name }).click();
export const region = (page: Page, name: string) => page.getByRole("region", { name, exact: true });
export const verdict = (page: Page) => region(page, "Verdict").getByRole("heading");
export const rows = (page: Page, name: string) =>
  page.getByRole("table", { name, exact: true }).locator("> tbody > tr");

/** Returns the value of a summary figure or of a labelled fact. */
export const fact = (page: Page, label: string) => page.locator(`dt:text-is("${label}") + dd`);

export const short = (id: string) => id.slice(0, 8);
