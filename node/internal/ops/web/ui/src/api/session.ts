import { Store } from "../lib/store";
import { ApiError, explain, get, hasToken, rejections, setToken } from "./client";
import type { Session } from "./types";

export type Access =
  { state: "checking"; error?: string } | { state: "login"; notice?: string } | { state: "granted"; session: Session };

export const access = new Store<Access>({ state: "checking" });

const unauthorized = (error: unknown) => error instanceof ApiError && error.status === 401;

/** Finds out whether the node needs a token and accepts the stored one. It retries until the node answers. */
export async function checkAccess(): Promise<void> {
  try {
    access.set({ state: "granted", session: await get("session") });
  } catch (error) {
    if (unauthorized(error)) return; // handled as a rejection
    access.set({ state: "checking", error: explain(error) });
    setTimeout(() => void checkAccess(), 3000);
  }
}

/** Keeps the token for this tab if the node accepts it, and throws otherwise. */
export async function signIn(token: string): Promise<void> {
  try {
    const session = await get("session", {}, token);
    setToken(token);
    access.set({ state: "granted", session });
  } catch (error) {
    throw unauthorized(error) ? new Error("The node does not accept this token") : error;
  }
}

export function signOut(notice?: string): void {
  setToken("");
  access.set({ state: "login", notice });
}

rejections.subscribe(() => signOut(hasToken() ? "The node no longer accepts your token. Sign in again." : undefined));
