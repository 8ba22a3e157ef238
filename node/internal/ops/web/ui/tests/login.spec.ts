import { expect } from "@playwright/test";
import { audit } from "./support/audit";
import { rows, signIn, submitToken, test, verdict, visit } from "./support/fixtures";

test("a wrong token is refused, and the admin token lasts until sign-out", async ({ page, shared }) => {
  const urls: string[] = [];
  page.on("request", (request) => urls.push(decodeURIComponent(request.url())));
  await page.goto(`${shared.node(0).url}#/nodes`);
  await submitToken(page, "not the token, nor Latin-1: 鍵");
  await expect(page.getByRole("alert")).toContainText("does not accept this token");
  await expect(page.getByRole("navigation")).toHaveCount(0);
  await audit(page, "login");

  await submitToken(page, ` ${shared.adminToken} `);
  await expect(page.getByRole("banner")).toContainText("Admin");
  await expect(rows(page, "Nodes"), "the deep link survives the login").toHaveCount(3);
  await page.reload();
  await expect(rows(page, "Nodes")).toHaveCount(3);
  expect([...urls, page.url()].filter((url) => url.includes(shared.adminToken))).toEqual([]);
  expect(await page.context().storageState()).toEqual({ cookies: [], origins: [] });

  await page.getByRole("button", { name: "Sign out" }).click();
  await expect(page.getByLabel("Token")).toBeFocused();
  expect(await page.evaluate(() => sessionStorage.length)).toBe(0);
});

test("the read token shows the cluster, but no keys, and changes nothing", async ({ page, shared }) => {
  await signIn(page, shared, "", shared.readToken);
  await expect(page.getByRole("banner")).toContainText("Read-only");
  await expect(verdict(page)).toHaveText("Healthy");
  await visit(page, "Keys");
  await expect(page.getByRole("main")).toContainText("This page needs the admin role");
  await audit(page, "keys-reader");
  await visit(page, "Backups");
  const snapshot = page.getByRole("button", { name: "Take a snapshot" });
  await expect(snapshot).toBeDisabled();
  await expect(snapshot).toHaveAccessibleDescription(/KAI_ADMIN_TOKEN/);
  await page.goto(`${shared.node(0).url}#/nodes/${shared.node(1).id}`);
  await expect(page.getByRole("button", { name: "Drain" })).toBeDisabled();
});

test("a token that stops working leads back to the login", async ({ page, shared, tolerate }) => {
  await signIn(page, shared);
  tolerate(/status of 401/);
  await page.route("**/api/**", (route) => route.continue({ headers: { Authorization: "Bearer rotated-away" } }));
  await expect(page.getByRole("main")).toContainText("no longer accepts your token");
  expect(await page.evaluate(() => sessionStorage.length)).toBe(0);
});
