import { load, save } from "../lib/storage";
import { Store } from "../lib/store";
import type * as api from "./types";

/** What each GET route under api/ returns. */
export interface Queries {
  session: api.Session;
  status: api.Status;
  config: api.Setting[];
  health: api.Health;
  history: api.History;
  nodes: api.Nodes;
  events: api.Events;
  ring: api.Ring;
  "ring/ownership": api.Ownership;
  plan: api.Plan;
  "requests/cluster": api.ClusterRequests;
  "keys/inspect": api.KeyInspection;
  "keys/top": api.TopKeys;
  backups: api.Backups;
}

interface Actions {
  "nodes/drain": api.Drain;
  "backups/snapshot": api.SnapshotStart;
}

export type Params = Record<string, string>;

/** A failed request. `status` is 0 if there was no usable answer. */
export class ApiError extends Error {
  constructor(
    readonly status: number,
    message: string,
  ) {
    super(message);
  }
}

export const explain = (error: unknown) => (error instanceof Error ? error.message : String(error));

// A proxy may serve several clusters from one origin, so each path has its own token.
const tokenName = `kai.token:${location.pathname}`;
let token = load("sessionStorage", tokenName);

export const hasToken = () => token !== "";

export function setToken(value: string): void {
  token = value;
  save("sessionStorage", tokenName, value);
}

/** Counts the answers that rejected the current token. */
export const rejections = new Store(0);

/** Header values are bytes, and the node expects a token in UTF-8. */
const asHeader = (text: string) => String.fromCharCode(...new TextEncoder().encode(text));

async function request<T>(method: "GET" | "POST", path: string, params: Params, bearer: string): Promise<T> {
  const query = new URLSearchParams(params).toString();
  let response: Response;
  let body: unknown;
  try {
    response = await fetch(`api/${path}${query && `?${query}`}`, {
      method,
      headers: {
        ...(bearer && { Authorization: `Bearer ${asHeader(bearer)}` }),
        ...(method === "POST" && { "Kai-Action": "1" }),
      },
      cache: "no-store",
      signal: AbortSignal.timeout(method === "GET" ? 8000 : 35000),
    });
    const text = await response.text();
    if (response.headers.get("Content-Type")?.startsWith("application/json")) body = JSON.parse(text);
  } catch {
    const consequence = method === "POST" ? ", so it may or may not have made the change" : "";
    throw new ApiError(0, `The node did not respond${consequence}`);
  }
  if (response.ok && body !== undefined) return body as T;
  if (response.status === 401 && bearer === token) rejections.set(rejections.value + 1);
  const refusal = (body as Partial<api.Refusal> | null | undefined)?.error;
  throw new ApiError(response.status, refusal ?? `Unexpected answer to api/${path} (HTTP ${response.status})`);
}

export const get = <P extends keyof Queries>(path: P, params: Params = {}, bearer = token) =>
  request<Queries[P]>("GET", path, params, bearer);

export const post = <P extends keyof Actions>(path: P, params: Params) =>
  request<Actions[P]>("POST", path, params, token);
