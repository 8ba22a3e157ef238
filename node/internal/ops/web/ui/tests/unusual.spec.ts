import { expect } from "@playwright/test";
import type { KeyInspection } from "../src/api/types";
import { audit } from "./support/audit";
import { Cluster } from "./support/cluster";
import { fact, region, rows, signIn, test, verdict, visit } from "./support/fixtures";
import { send, set } from "./support/memcache";
import { pretendBackupTrouble, pretendGossipBlocked, pretendSlow } from "./support/synthetic";

test("every page explains itself before the cluster has bootstrapped", async ({ page, tolerate }) => {
  const cluster = new Cluster({ bucket: true });
  try {
    await cluster.add("livez");
    await page.goto(cluster.node(0).url);
    await expect(verdict(page)).toHaveText("Unavailable");
    await expect(region(page, "Verdict")).toContainText(/bootstrap/i);
    await audit(page, "overview-waiting");
    tolerate(/status of 4\d\d .*api\/keys/);
    for (const [path, text] of [
      ["nodes", "No partitions yet"],
      [`nodes/${cluster.node(0).id}`, "Not ready"],
      [`nodes/${cluster.node(0).id}`, "Waiting for the cluster to be bootstrapped"],
      ["nodes/unknown", "does not know this node"],
      ["requests", "No such request has been recorded"],
      ["keys?key=a", "has not joined a cluster"],
      ["backups", "Reading the bucket"],
      ["nowhere", "no such page"],
    ] as const) {
      await page.goto(`${cluster.node(0).url}#/${path}`);
      await expect(page.getByRole("main")).toContainText(text);
      await expect(page.locator(".loading")).toHaveCount(0);
    }
  } finally {
    await page.close();
    await cluster.stop();
  }
});

test("backups in trouble say so, and an unreachable bucket is not shown as good", async ({ page, shared }) => {
  await pretendBackupTrouble(page, shared);
  await signIn(page, shared);
  await visit(page, "Backups");
  await expect(page.getByRole("alert")).toContainText(/Access denied.*last read/);
  await expect(fact(page, "Last drill")).toContainText(/Failed.*2 records differ/);
  await expect(rows(page, "Snapshots")).toContainText([
    /In progress.*16 of 64/,
    "Unreadable",
    "damaged",
    "Never completed",
  ]);
  await expect(page.getByRole("main").locator(".good")).toHaveCount(0);
  await audit(page, "backups-trouble");
});

test("a node that answers is not called down because gossip has lost it", async ({ page, shared }) => {
  await pretendGossipBlocked(page, shared);
  await signIn(page, shared);
  await expect(fact(page, "Nodes up")).toHaveText("3 of 3");
  await visit(page, "Nodes and ring");
  await expect(rows(page, "Nodes")).toContainText(["No gossip", "No gossip", "Up"]);
});

test("the inspector marks replicas that are behind or damaged, and keeps their versions in view", async ({
  page,
  shared,
}) => {
  const detail = "the record failed its checksum: check the node's disk";
  const faults = [
    { newest: true, behind: false },
    { newest: false, behind: true },
    { newest: false, state: "corrupt", detail },
  ];
  await send(shared.node(0), set("inspected", "value"));
  await page.route("**/api/keys/inspect?*", async (route) => {
    const real = (await (await route.fetch()).json()) as KeyInspection;
    const replicas = real.replicas?.map((replica, i) => ({ ...replica, ...faults[i] }));
    await route.fulfill({ json: { ...real, agreement: "diverged", replicas } });
  });
  await signIn(page, shared, "keys?key=inspected");
  await expect(rows(page, "Replicas")).toContainText(["Newest", "Behind", "Damaged"]);
  await expect(region(page, "Inspect a key")).toContainText("The record failed its checksum");
  await expect(page.getByRole("columnheader", { name: "Expires" })).toBeInViewport({ ratio: 0.9 });
  await page.unrouteAll({ behavior: "wait" });
});

test("the inspector accepts a key as the console displays it", async ({ page, shared }) => {
  await send(shared.node(0), set("\u202egnp.exe", "value") + set("App\\Model", "value"));
  await signIn(page, shared, "keys");
  for (const [typed, shown] of [
    [String.raw`\xe2\x80\xaegnp.exe`, String.raw`\xe2\x80\xaegnp.exe`],
    [String.raw`App\\Model`, String.raw`App\\Model`],
    [String.raw`App\Model`, String.raw`App\\Model`],
  ] as const) {
    await page.getByRole("textbox", { name: "Key" }).fill(typed);
    await page.keyboard.press("Enter");
    await expect(region(page, "Inspect a key").getByRole("heading", { level: 3 })).toHaveText(shown);
    await expect(rows(page, "Replicas").first()).toContainText("Present");
  }
});

test("a refused action stays in its dialog with the reason", async ({ page, shared, tolerate }) => {
  tolerate(/status of 409/);
  await page.route("**/api/backups/snapshot?*", (route) =>
    route.fulfill({ status: 409, json: { error: "the cluster is <i>sealed</i>" } }),
  );
  await signIn(page, shared, "backups");
  await page.getByRole("button", { name: "Take a snapshot" }).click();
  await page.getByRole("button", { name: "Start snapshot" }).click();
  await expect(page.getByRole("dialog").getByRole("alert")).toHaveText("The cluster is <i>sealed</i>.");
});

test("slow and unready nodes are not shown as up", async ({ page, shared }) => {
  await pretendSlow(page, shared);
  await signIn(page, shared);
  await expect(page.getByRole("main")).toContainText("2 slow, 1 not ready");
  await visit(page, "Nodes and ring");
  await expect(rows(page, "Nodes")).toContainText([/kai-1.*Slow/, /kai-2.*Slow, not ready/, /kai-0.*Up/]);
  await audit(page, "nodes-slow");
});
