// Runs npm's clients. Each writes through the first node and reads through all of them.

import assert from "node:assert/strict";
import { promisify } from "node:util";
import Memcached from "memcached";
import memjs from "memjs";

const all = process.argv.slice(2);
const first = all.slice(0, 1);
const text = "\0\r\nsome lines\r\n".repeat(10_000);

/** @param {string[]} servers */
function connectText(servers) {
  const client = new Memcached(servers);
  return {
    set: promisify(client.set.bind(client)),
    getMulti: promisify(client.getMulti.bind(client)),
    gets: promisify(client.gets.bind(client)),
    cas: promisify(client.cas.bind(client)),
    incr: promisify(client.incr.bind(client)),
    del: promisify(client.del.bind(client)),
    end: client.end.bind(client),
  };
}

/** @param {string} key */
async function checkText(key) {
  const [writer, reader] = [connectText(first), connectText(all)];
  await Promise.all([writer.set(`${key}-text`, text, 100), writer.set(key, 41, 0)]);
  assert.deepEqual(await reader.getMulti([key, `${key}-text`, "missing"]), { [key]: 41, [`${key}-text`]: text });
  assert.equal(await reader.incr(key, 2), 43);
  const token = (await reader.gets(key)).cas;
  assert.deepEqual([await reader.cas(key, { a: 1 }, token, 0), await writer.cas(key, 0, token, 0)], [true, false]);
  assert.deepEqual([await writer.del(key), await reader.del(key)], [true, false]);
  writer.end();
  reader.end();
  console.log("ok", key);
}

/** @param {string[]} servers */
const connectBinary = (servers) => memjs.Client.create(servers.join(","), { timeout: 10, conntimeout: 20 });

/** @param {string} key */
async function checkBinary(key) {
  const [writer, reader] = [connectBinary(first), connectBinary(all)];
  assert(await writer.set(key, text, { expires: 100 }));
  assert.equal(String((await reader.get(key)).value), text);
  assert.deepEqual([await reader.add(key, "lost", {}), await reader.replace(key, "4", {})], [false, true]);
  assert((await reader.append(key, "1")) && (await reader.touch(key, 100)));
  assert.equal((await writer.increment(key, 2, {})).value, 43);
  assert.deepEqual([await writer.delete(key), (await reader.get(key)).value], [true, null]);
  writer.close();
  reader.close();
  console.log("ok", key);
}

await checkText("memcached-text");
await checkBinary("memjs-binary");
