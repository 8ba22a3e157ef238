// Browsers throw on any access to storage when the user has blocked it. The console then forgets on reload.

type Area = "localStorage" | "sessionStorage";

export function load(area: Area, name: string): string {
  try {
    return window[area].getItem(name) ?? "";
  } catch {
    return "";
  }
}

/** Saves a value, or removes it if it is empty. */
export function save(area: Area, name: string, value: string): void {
  try {
    if (value) window[area].setItem(name, value);
    else window[area].removeItem(name);
  } catch {
    // The value lasts until the page is reloaded.
  }
}
