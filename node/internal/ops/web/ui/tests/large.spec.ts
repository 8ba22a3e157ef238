import { expect } from "@playwright/test";
import { audit } from "./support/audit";
import { fact, region, rows, short, signIn, test, visit } from "./support/fixtures";
import { down, markup, nodes, pretendLarge, size } from "./support/synthetic";

test("256 nodes can be paged, sorted, filtered and picked from the ring", async ({ page, shared }) => {
  const id = (index: number) => short(nodes[index]?.id ?? "no such node");
  await pretendLarge(page, shared);
  await signIn(page, shared);
  await expect(fact(page, "Nodes up")).toHaveText("255 of 256");
  await expect(region(page, "Errors").getByRole("img")).toHaveAccessibleName(/latest 0\/s, peak 1.25k\/s/);
  await audit(page, "overview-256");
  await visit(page, "Nodes and ring");

  const table = rows(page, "Nodes");
  await expect(table.first(), "the node in trouble comes first").toContainText(id(down));
  await expect(table.first()).toContainText(markup);
  await expect(page.locator(".arc")).toHaveCount(size);
  await audit(page, "nodes-256");

  await region(page, "Nodes").getByRole("button", { name: "Next" }).click();
  await expect(region(page, "Nodes")).toContainText("13–24 of 256");
  await page.getByRole("button", { name: "Disk" }).click();
  await expect(table.first(), "the fullest disk").toContainText(id(255));
  await page.getByLabel("Filter nodes").fill("10.0.2.77");
  await expect(table).toHaveText([new RegExp(id(77))]);

  const arc = page.locator(".arc.failing");
  await arc.hover();
  await expect(region(page, "Ownership").getByRole("img")).toContainText(`${id(down)}Down192 partitions`);
  await arc.click();
  await expect(page.getByRole("heading", { level: 1 })).toHaveText(`Node ${id(down)}`);
  await expect(fact(page, "State")).toHaveText("Down");
});
