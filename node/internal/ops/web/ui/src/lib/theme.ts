import { load, save } from "./storage";
import { Store } from "./store";

export type Theme = "light" | "dark";

const system = matchMedia("(prefers-color-scheme: dark)");
const systemTheme = (): Theme => (system.matches ? "dark" : "light");

export const theme = new Store<Theme>("light");

function apply(choice: string): void {
  const chosen = choice === "light" || choice === "dark" ? choice : systemTheme();
  document.documentElement.dataset.theme = chosen;
  theme.set(chosen);
}

/** Switches between light and dark. Choosing the system's theme makes the console follow the system again. */
export function toggleTheme(): void {
  const next = theme.value === "dark" ? "light" : "dark";
  save("localStorage", "kai.theme", next === systemTheme() ? "" : next);
  apply(next);
}

apply(load("localStorage", "kai.theme"));
system.addEventListener("change", () => apply(load("localStorage", "kai.theme")));
