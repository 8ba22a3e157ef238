import { connect } from "node:net";
import type { KaiNode } from "./cluster";

export const set = (key: string, value: string) => `set ${key} 0 0 ${Buffer.byteLength(value)}\r\n${value}\r\n`;

/** Sends commands on a new connection, and returns all replies. */
export async function send(node: KaiNode, commands: string): Promise<string> {
  const socket = connect(node.clientPort, node.host).setEncoding("utf8");
  socket.write(`${commands}quit\r\n`);
  let replies = "";
  for await (const chunk of socket) replies += chunk as string;
  return replies;
}

/** Stores `count` values of `size` bytes, under the keys item:0 and up. */
export async function fill(node: KaiNode, count: number, size: number): Promise<void> {
  const value = "x".repeat(size);
  const replies = await send(node, Array.from({ length: count }, (_, i) => set(`item:${i}`, value)).join(""));
  if (replies !== "STORED\r\n".repeat(count)) throw new Error(`not all values were stored: ${replies}`);
}
