// Answers that a test cannot get from a real cluster in reasonable time.
import type { Page } from "@playwright/test";
import type { Queries } from "../../src/api/client";
import type { History, NodeDetail, Ownership, Snapshot } from "../../src/api/types";
import type { Cluster } from "./cluster";

export const size = 256;
const partitions = 16384;
const GiB = 2 ** 30;

/** This node is down, and its version contains markup. */
export const down = 200;
export const markup = "<b>v0</b>";

function node(i: number): NodeDetail {
  const alive = i !== down;
  const host = `10.0.${i % 3}.${i}`;
  const report = {
    uptime_seconds: 86400 + 977 * i,
    ready: true,
    records: 123456789 + i,
    record_bytes: (80 + i) * GiB,
    data_bytes: (100 + i) * GiB,
    disk_size_bytes: 400 * GiB,
    disk_free_bytes: (290 - i) * GiB,
    memory_bytes: (2 + (i % 5)) * GiB,
    memory_limit_bytes: 16 * GiB,
    connections: i,
    max_connections: 4096,
    requests_per_second: 20000 + 31 * i,
  };
  return {
    id: (Math.imul(i + 1, 2654435761) >>> 0).toString(16).padStart(8, "0").repeat(2),
    slot: i,
    zone: `eu-west-1${"abc".charAt(i % 3)}`,
    state: alive ? "alive" : "dead",
    alive,
    version: alive ? "v1.4.0" : markup,
    peer_addr: `${host}:11212`,
    gossip_addr: `${host}:11213`,
    admin_addr: `${host}:11214`,
    boot: 1,
    partitions: (3 * partitions) / size,
    favoured: partitions / size,
    ...(alive ? { report } : { silent: "down" }),
  };
}

export const nodes = Array.from({ length: size }, (_, i) => node(i));

function ownership(): Omit<Ownership, "node_id"> {
  const owners = Buffer.alloc(2 * 3 * partitions);
  let states = "";
  for (let partition = 0; partition < partitions; partition++) {
    const replicas = [0, 1, 2].map((replica) => (Math.floor(partition / 8) * 37 + replica) % size);
    replicas.forEach((index, replica) => owners.writeUInt16LE(index, 2 * (3 * partition + replica)));
    states += replicas.includes(down) ? "u" : ".";
  }
  const ids = nodes.map(({ id }) => id);
  return { partitions, nodes: ids, replicas: 3, owners: owners.toString("base64"), states, moves: [] };
}

/** A full hour with a gap, and a burst of errors. */
function history(): Partial<History> {
  const steps = Array.from({ length: 360 }, (_, i) => i);
  const series = (value: (i: number) => number) => steps.map((i) => (i > 100 && i < 106 ? null : value(i)));
  const wave = (mean: number) => series((i) => mean * (1 + Math.sin(i / 30) / 5));
  return {
    times: steps.map((i) => 1_800_000_000 + 10 * i),
    reporting: steps.map(() => size - 1),
    reads: wave(5e6),
    writes: wave(1e6),
    errors: series((i) => (i === 300 ? 1250 : 0)),
    refusals: series(() => 0),
    p50_ms: wave(0.4),
    p99_ms: wave(3),
    p999_ms: wave(9),
  };
}

type Replaceable = "status" | "nodes" | "ring/ownership" | "history" | "backups";

/** Answers a route with the cluster's present answer, in which some fields are replaced. */
async function replace<P extends Replaceable>(page: Page, cluster: Cluster, path: P, fields: Partial<Queries[P]>) {
  const json = { ...(await cluster.get(path)), ...fields };
  await page.route(`**/api/${path}`, (route) => route.fulfill({ json }));
}

/** Makes a cluster appear to have 256 nodes. */
export async function pretendLarge(page: Page, cluster: Cluster): Promise<void> {
  await replace(page, cluster, "status", { nodes });
  await replace(page, cluster, "nodes", { nodes });
  await replace(page, cluster, "ring/ownership", ownership());
  await replace(page, cluster, "history", history());
}

/** Makes every node but the first appear dead in gossip, although it answers over its peer link. */
export async function pretendGossipBlocked(page: Page, cluster: Cluster): Promise<void> {
  const dead = { state: "dead", alive: false, report: node(0).report, silent: undefined };
  const all = (await cluster.get("nodes")).nodes ?? [];
  await replace(page, cluster, "nodes", {
    nodes: all.map((n) => (n.id === cluster.node(0).id ? n : { ...n, ...dead })),
  });
}

/** Makes the second node appear slow, and the third slow and unready. */
export async function pretendSlow(page: Page, cluster: Cluster): Promise<void> {
  const all = (await cluster.get("nodes")).nodes ?? [];
  for (const n of all) {
    n.slow = n.id !== cluster.node(0).id;
    if (n.report) n.report.ready = n.id !== cluster.node(2).id;
  }
  await replace(page, cluster, "nodes", { nodes: all });
}

/** Makes a cluster appear to have a day of snapshots, of which the last ones failed. */
export async function pretendBackupTrouble(page: Page, cluster: Cluster): Promise<void> {
  const hoursAgo = (hours: number) => new Date(Date.now() - hours * 3600_000).toISOString();
  const snapshot = (hours: number, fields?: Partial<Snapshot>): Snapshot => ({
    id: `snapshot-${hours}`,
    state: "complete",
    kind: "scheduled",
    cluster: "this",
    cut: hoursAgo(hours),
    completed: hoursAgo(hours - 0.05),
    partitions: 64,
    partitions_done: 64,
    records: 12_000_000,
    records_exact: true,
    bytes: 9 * GiB,
    uploaded: GiB / 4,
    ...fields,
  });
  await replace(page, cluster, "backups", {
    state: "unreachable",
    error: "access denied",
    cluster: "this",
    listed: hoursAgo(0.1),
    snapshots: [
      ...Array.from({ length: 20 }, (_, i) => snapshot(23 - i)),
      snapshot(3, { state: "expired", partitions_done: 60 }),
      snapshot(2, { state: "unreadable", error: "the manifest is damaged" }),
      snapshot(1, { state: "in_progress", partitions_done: 16 }),
    ],
    windows: [
      { from: hoursAgo(23), until: hoursAgo(12) },
      { from: hoursAgo(11), until: hoursAgo(3) },
    ],
    drill: { at: hoursAgo(5), ok: false, records: 0, error: "2 records differ" },
  });
}
