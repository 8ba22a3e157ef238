import { expect, test } from "@playwright/test";
import { bytes } from "../src/lib/format";

test("a size is never a fraction of its unit", () => {
  const KiB = 1024;
  for (const [size, text] of [
    [0, "0 B"],
    [999, "999 B"],
    [1000, "1,000 B"],
    [KiB - 1, "1,023 B"],
    [KiB, "1 KiB"],
    [1.5 * KiB, "1.5 KiB"],
    [12.34 * KiB, "12.3 KiB"],
    [1015 * KiB, "1,015 KiB"],
    [KiB ** 2 - 1, "1 MiB"],
    [1000 * KiB ** 2, "1,000 MiB"],
  ] as const) {
    expect.soft(bytes(size)).toBe(text);
  }
});
