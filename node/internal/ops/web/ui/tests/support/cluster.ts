import { expect } from "@playwright/test";
import { type ChildProcess, execFile, spawn } from "node:child_process";
import { randomBytes, randomInt } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync, openSync, closeSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import type { Queries } from "../../src/api/client";

const kai = join(import.meta.dirname, "../../../../../../../bin/kai");
const ports = { client: 21311, peer: 21312, gossip: 21313, admin: 21314 };

export interface ClusterOptions {
  /** Protects the admin port with an admin token and a read token. */
  tokens?: boolean;
  /** Gives the cluster a directory as its bucket. */
  bucket?: boolean;
  size?: number;
  env?: Record<string, string>;
}

export interface KaiNode {
  id: string;
  host: string;
  clientPort: number;
  /** The console's URL. */
  url: string;
  process: ChildProcess;
  log: string;
}

const running = (node: KaiNode) => node.process.exitCode === null && node.process.signalCode === null;

/** Real nodes of bin/kai in three zones. Each cluster has its own loopback addresses, which needs Linux. */
export class Cluster {
  readonly adminToken = randomBytes(24).toString("base64");
  readonly readToken = randomBytes(24).toString("base64");
  readonly #nodes: KaiNode[] = [];
  readonly #dir = mkdtempSync(join(tmpdir(), "kai-console-"));
  readonly #network = `127.${randomInt(1, 255)}.${randomInt(1, 255)}`;
  readonly #size: number;
  readonly #env: Record<string, string>;
  readonly #killAll = () => this.#nodes.forEach((node) => node.process.kill("SIGKILL"));

  constructor({ tokens, bucket, size = 3, env }: ClusterOptions) {
    this.#size = size;
    const seeds = Array.from({ length: size }, (_, i) => `${this.#network}.${i + 1}:${ports.gossip}`);
    this.#env = {
      KAI_DISCOVERY: `static:${seeds.join(",")}`,
      KAI_BOOTSTRAP_EXPECT: String(size),
      KAI_PARTITIONS: "64",
      KAI_DURABILITY: "interval",
      KAI_MEMORY_LIMIT: "512MiB",
      KAI_REQUEST_TIMEOUT: "30s",
      KAI_REPLACE_AFTER: "1h",
      ...(tokens && { KAI_ADMIN_TOKEN: this.adminToken, KAI_ADMIN_READ_TOKEN: this.readToken }),
      ...(bucket && { KAI_BACKUP_URL: `file://${join(this.#dir, "bucket")}` }),
      ...env,
    };
    process.once("exit", this.#killAll);
  }

  async start(): Promise<void> {
    await Promise.all(Array.from({ length: this.#size }, () => this.add()));
    await expect.poll(async () => (await this.get("health")).verdict).toBe("healthy");
  }

  /** Starts one more node, and waits until it passes the probe. */
  async add(probe: "readyz" | "livez" = "readyz"): Promise<KaiNode> {
    const index = this.#nodes.length;
    const host = `${this.#network}.${index + 1}`;
    const log = join(this.#dir, `${index}.log`);
    const output = openSync(log, "w");
    const env = {
      ...this.#env,
      KAI_LISTEN: `${host}:${ports.client}`,
      KAI_PEER_LISTEN: `${host}:${ports.peer}`,
      KAI_GOSSIP_LISTEN: `${host}:${ports.gossip}`,
      KAI_ADMIN_LISTEN: `${host}:${ports.admin}`,
      KAI_DATA_DIR: join(this.#dir, String(index)),
      HOSTNAME: `kai-${index}`,
      KAI_ZONE: `zone-${"abc".charAt(index % 3)}`,
    };
    const child = spawn(kai, ["node"], { env, stdio: ["ignore", output, output] });
    closeSync(output);
    const node = { id: "", host, clientPort: ports.client, url: `http://${host}:${ports.admin}/`, process: child, log };
    this.#nodes.push(node);
    const readiness = async () => {
      if (!running(node)) throw new Error(`node ${index} has stopped:\n${readFileSync(log, "utf8")}`);
      return fetch(`${node.url}${probe}`).then((response) => response.text(), String);
    };
    await expect.poll(readiness, { intervals: [200] }).toMatch(/^(ready|ok)/);
    node.id = (await this.get("status", node)).node_id;
    return node;
  }

  node(index: number): KaiNode {
    const node = this.#nodes[index];
    if (!node) throw new Error(`the cluster has no node ${index}`);
    return node;
  }

  /** Asks a node directly, to compare the page with the truth. */
  async get<P extends keyof Queries>(path: P, node = this.node(0)): Promise<Queries[P]> {
    const response = await fetch(`${node.url}api/${path}`, { headers: { Authorization: `Bearer ${this.adminToken}` } });
    if (!response.ok) throw new Error(`api/${path}: ${response.status} ${await response.text()}`);
    return (await response.json()) as Queries[P];
  }

  /** Runs a command of bin/kai with the cluster's settings, against its first node. */
  async run(...args: string[]): Promise<void> {
    const env = { ...this.#env, KAI_ADMIN_LISTEN: `${this.node(0).host}:${ports.admin}`, TMPDIR: this.#dir };
    await promisify(execFile)(kai, args, { env });
  }

  async kill(node: KaiNode): Promise<void> {
    if (running(node) && node.process.kill("SIGKILL")) await once(node.process, "exit");
  }

  logs(): string {
    return this.#nodes.map((node) => `== ${node.host}\n${readFileSync(node.log, "utf8")}`).join("\n");
  }

  async stop(): Promise<void> {
    await Promise.all(this.#nodes.map((node) => this.kill(node)));
    process.off("exit", this.#killAll);
    rmSync(this.#dir, { recursive: true, force: true });
  }
}
