import { expect, type Page } from "@playwright/test";
import axe from "axe-core";
import { join } from "node:path";

const wide = { width: 1440, height: 900 };
const views = [
  { name: "narrow", colorScheme: "light", viewport: { width: 360, height: 740 } },
  { name: "dark", colorScheme: "dark", viewport: wide },
  { name: "light", colorScheme: "light", viewport: wide },
] as const;

const levelsAAndAA = ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa", "wcag22aa"];

/**
 * Checks the page as it is now for WCAG A and AA violations and for sideways scrolling: on a narrow screen, in dark and
 * in light. If SCREENSHOTS names a directory, it also saves a picture of each.
 */
export async function audit(page: Page, state: string): Promise<void> {
  await expect(page.locator(".loading")).toHaveCount(0);
  if (!(await page.evaluate(() => "axe" in window))) await page.evaluate(axe.source);
  for (const { name, colorScheme, viewport } of views) {
    await page.setViewportSize(viewport);
    await page.emulateMedia({ colorScheme });
    await expect(page.locator("html")).toHaveAttribute("data-theme", colorScheme);
    await page.evaluate(() => scrollTo(0, 0));
    if (process.env.SCREENSHOTS) {
      await page.screenshot({ path: join(process.env.SCREENSHOTS, `${state}-${name}.png`), fullPage: true });
    }
    const violations = await page.evaluate(async (runOnly) => {
      const results = await (window as unknown as { axe: typeof axe }).axe.run({
        runOnly,
        resultTypes: ["violations"],
        preload: false, // it would fetch the style sheet
      });
      return results.violations.flatMap(({ id, nodes }) =>
        nodes.map((n) => `${id}: ${n.html} ${n.failureSummary ?? ""}`),
      );
    }, levelsAAndAA);
    expect.soft(violations, `accessibility of ${state}, ${name}`).toEqual([]);
    const width = await page.evaluate(() => document.documentElement.scrollWidth);
    expect.soft(width, `page width of ${state}, ${name}`).toBeLessThanOrEqual(viewport.width);
  }
}
