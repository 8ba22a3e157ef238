import type { Page } from "@playwright/test";
import type { Queries } from "../../src/api/client";
import type { NodeDetail, Ownership } from "../../src/api/types";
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

/** Replaces a real cluster's answers about its nodes by those of a cluster of 256. */
export async function pretendLarge(page: Page, cluster: Cluster): Promise<void> {
  const replace = async <P extends "status" | "nodes" | "ring/ownership">(path: P, fields: Partial<Queries[P]>) => {
    const json = { ...(await cluster.get(path)), ...fields };
    await page.route(`**/api/${path}`, (route) => route.fulfill({ json }));
  };
  await replace("status", { nodes });
  await replace("nodes", { nodes });
  await replace("ring/ownership", ownership());
}
