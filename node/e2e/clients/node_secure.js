// Runs memjs with SASL. The argument is a node.

import assert from "node:assert/strict";
import memjs from "memjs";

const client = memjs.Client.create(process.argv[2], {
  username: "app",
  password: "right",
  timeout: 10,
  conntimeout: 20,
  logger: { log() {} },
});
assert(await client.set("app:memjs", "value", {}));
assert.equal(String((await client.get("app:memjs")).value), "value");
await assert.rejects(client.set("other", "forbidden", {}));
client.close();
console.log("ok memjs sasl");
