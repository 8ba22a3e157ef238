import { expect } from "@playwright/test";
import { request } from "node:http";
import { rows, signIn, submitToken, test, verdict, visit } from "./support/fixtures";
import { withServer } from "./support/server";

test("the console works behind a proxy's path prefix", async ({ page, shared }) => {
  await withServer(
    (incoming, outgoing) => {
      const path = /^\/ops\/kai\/(.*)/.exec(incoming.url ?? "")?.[1];
      if (path === undefined) return void outgoing.writeHead(404).end();
      const { method, headers } = incoming;
      const forwarded = request(shared.node(0).url + path, { method, headers }, (answer) =>
        answer.pipe(outgoing.writeHead(answer.statusCode ?? 502, answer.headers)),
      );
      incoming.pipe(forwarded.on("error", () => outgoing.destroy()));
    },
    async (origin) => {
      await page.goto(`${origin}/ops/kai/`);
      await submitToken(page, shared.adminToken);
      await expect(verdict(page)).toHaveText("Healthy");
      await visit(page, "Nodes and ring");
      await expect(rows(page, "Nodes")).toHaveCount(3);
      await page.close();
    },
  );
});

test("polling pauses while the tab is hidden", async ({ page, shared }) => {
  await page.clock.install();
  await signIn(page, shared);
  await expect(verdict(page)).toHaveText("Healthy");
  const setHidden = (value: boolean) =>
    page.evaluate((value) => {
      Object.defineProperty(document, "hidden", { value, configurable: true });
      document.dispatchEvent(new Event("visibilitychange"));
    }, value);

  await setHidden(true);
  // From here on, requests are counted and never answered.
  await page.evaluate(() => {
    window.fetch = () => new Promise(() => sessionStorage.setItem("polled", "yes"));
  });
  const polled = () => page.evaluate(() => sessionStorage.getItem("polled"));
  await page.clock.fastForward("10:00");
  expect(await polled()).toBeNull();

  await setHidden(false);
  await expect.poll(polled).toBe("yes");
  await expect(verdict(page), "a verdict from before the pause is not shown").toHaveText("Unknown");
});

test("the keyboard reaches the pages, and the chosen theme is kept", async ({ page, shared }) => {
  await signIn(page, shared);
  await page.getByRole("button", { name: "Switch to the dark theme" }).press("Enter");
  await page.keyboard.press("Tab");
  await page.keyboard.press("Tab");
  await page.keyboard.press("Enter");
  await expect(page.getByRole("heading", { level: 1 })).toHaveText("Nodes and ring");
  await expect(page.getByRole("main")).toBeFocused();
  await page.reload();
  await expect(page.locator("html")).toHaveAttribute("data-theme", "dark");
});
