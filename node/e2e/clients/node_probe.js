// Runs commands with one of npm's clients; see rig/probes.go. The argument is the client.

import { Socket } from "node:net";
import { createInterface } from "node:readline";
import { promisify } from "node:util";
import Memcached from "memcached";
import memjs from "memjs";

/**
 * @typedef {object} Client
 * @property {(key: string) => Promise<unknown>} get
 * @property {(key: string) => Promise<unknown>} multi
 * @property {(key: string, value: string, expiry: number) => Promise<unknown>} set
 * @property {() => Promise<unknown>} flush
 */

/** @type {Record<string, (server: string, timeout: number) => Client>} */
const connect = {
  memcached(server, timeout) {
    // By default, the client skips a server for 30 s after an error, and for hours after five.
    const recovery = { retries: 0, retry: 1, failures: Infinity, failuresTimeout: 1 };
    const client = new Memcached(server, timeout ? { timeout: timeout * 1000, idle: timeout * 1000, ...recovery } : {});
    return {
      get: promisify(client.get.bind(client)),
      multi: async (key) => (await promisify(client.getMulti.bind(client))([key]))[key],
      set: promisify(client.set.bind(client)),
      flush: async () => (await promisify(client.flush.bind(client))()).every(Boolean),
    };
  },
  memjs(server, timeout) {
    const timeouts = timeout ? { timeout, conntimeout: timeout } : {};
    const client = memjs.Client.create(server, { ...timeouts, logger: { log: console.error } });
    return {
      get: async (key) => (await client.get(key)).value,
      multi: () => Promise.reject(new Error("memjs has no multi-get")),
      set: (key, value, expires) => client.set(key, value, { expires }),
      flush: async () => Object.values(await client.flush()).every((result) => result === true),
    };
  },
};

/** @type {Record<string, Client>} */
const clients = {};
// The keys of clients with default settings. Their timeouts are at most 5 s, but other timers run for minutes.
/** @type {Set<string>} */
const withDefaults = new Set();

/** @param {string[]} words */
async function run([verb, key, ...args]) {
  if (verb === "open") {
    clients[key] = connect[process.argv[2]](args[0], Number(args[1]));
    if (args[1] === "0") {
      withDefaults.add(key);
    }
    return `ok ${key}`;
  }
  if (verb === "set") {
    return (await clients[key].set(key, args[0], Number(args[1] ?? 0))) ? "stored" : "error false";
  }
  if (verb === "flush") {
    return (await clients[key].flush()) ? "ok" : "error false";
  }
  if (verb === "pool") {
    await Promise.all(Array.from({ length: 8 }, () => clients[key].get(key)));
    return "ok";
  }
  const value = await (verb === "get" ? clients[key].get(key) : clients[key].multi(key));
  return value ? `hit ${value}` : "miss";
}

// A command hangs if the process has nothing left to wait for. Neither the input nor the connections of other clients
// count while it runs.
/** @type {Map<Socket, Client | undefined>} */
const owners = new Map();
/** @type {Client | undefined} */
let current;
const connectSocket = Socket.prototype.connect;
/** @param {any[]} args */
Socket.prototype.connect = function (...args) {
  owners.set(this, current);
  return Reflect.apply(connectSocket, this, args);
};
/** @type {(result: string) => void} */
let finish = () => {};
process.on("beforeExit", () => finish("hangs"));
for await (const line of createInterface({ input: process.stdin })) {
  const words = line.split(" ");
  current = clients[words[1]];
  owners.forEach((owner, socket) => (owner === current ? socket.ref() : socket.unref()));
  process.stdin.unref();
  const result = await new Promise((resolve) => {
    finish = resolve;
    if (withDefaults.has(words[1])) {
      setTimeout(resolve, 10_000, "hangs").unref();
    }
    run(words).then(resolve, (error) => resolve(`error ${String(error).replaceAll(/\s/g, " ")}`));
  });
  process.stdin.ref();
  console.log(result);
}
