import { useEffect, useRef, useState } from "preact/hooks";
import { explain } from "../api/client";
import { signIn } from "../api/session";
import { Notice } from "../components/Notice";
import { Prose } from "../components/Prose";

export function Login({ notice }: { notice?: string }) {
  const input = useRef<HTMLInputElement>(null);
  const [error, setError] = useState("");
  const [busy, setBusy] = useState(false);
  useEffect(() => {
    document.title = "Sign in · Kai";
    input.current?.focus();
  }, []);

  const submit = (event: Event) => {
    event.preventDefault();
    setBusy(true);
    setError("");
    signIn(input.current?.value.trim() ?? "").catch((failure: unknown) => {
      setError(explain(failure));
      setBusy(false);
      input.current?.select();
    });
  };

  return (
    <main class="entrance">
      <form class="card" onSubmit={submit}>
        <h1 class="brand">
          <img src="icon.svg" alt="" /> Sign in to Kai
        </h1>
        {notice && <Notice tone="info">{notice}</Notice>}
        {!isSecureContext && (
          <Notice tone="warn">This connection is not encrypted. Others on the network can read your token.</Notice>
        )}
        <label for="token">Token</label>
        {/* The field has no name, so no form submission could put the token into a URL. */}
        <input
          ref={input}
          id="token"
          type="password"
          required
          pattern=".*\S.*"
          autocomplete="current-password"
          aria-describedby="token-help"
          aria-invalid={error !== ""}
        />
        {error && (
          <Notice tone="bad">
            <Prose text={error} />
          </Notice>
        )}
        <button type="submit" class="primary" disabled={busy}>
          {busy ? "Signing in…" : "Sign in"}
        </button>
        <p id="token-help" class="muted">
          Use <code>KAI_ADMIN_TOKEN</code>, or <code>KAI_ADMIN_READ_TOKEN</code> for read-only access. The token is kept
          in this tab until you close it or sign out.
        </p>
      </form>
    </main>
  );
}
