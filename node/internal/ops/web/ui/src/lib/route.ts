import { Store } from "./store";

/** The location within the console: `#/page/item?params`. The fragment keeps it independent of any path prefix. */
export interface Route {
  page: string;
  item: string;
  params: URLSearchParams;
}

function parse(): Route {
  const [, page = "", item = "", query = ""] = /^#\/([^/?]*)\/?([^?]*)\??(.*)$/.exec(location.hash) ?? [];
  return { page: page || "overview", item, params: new URLSearchParams(query) };
}

export const route = new Store(parse());
addEventListener("hashchange", () => route.set(parse()));

/** Returns the link to a path. Empty parameters are left out. */
export function href(path: string, params: Record<string, string> = {}): string {
  const query = new URLSearchParams(Object.entries(params).filter(([, value]) => value !== "")).toString();
  return `#/${path}${query && `?${query}`}`;
}

/** Changes parameters of the current page without adding to the browser's history. */
export function setParams(changes: Record<string, string>): void {
  const { page, item, params } = route.value;
  history.replaceState(null, "", href(item ? `${page}/${item}` : page, { ...Object.fromEntries(params), ...changes }));
  route.set(parse());
}
