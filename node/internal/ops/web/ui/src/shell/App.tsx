import { access } from "../api/session";
import { Notice } from "../components/Notice";
import { Prose } from "../components/Prose";
import { useStore } from "../lib/store";
import { Login } from "./Login";
import { Shell } from "./Shell";

export function App() {
  const current = useStore(access);
  if (current.state === "granted") return <Shell session={current.session} />;
  if (current.state === "login") return <Login notice={current.notice} />;
  return (
    <main class="entrance">
      {current.error ? (
        <Notice tone="bad">
          <Prose text={current.error} /> Retrying…
        </Notice>
      ) : (
        <p class="loading" role="status">
          Connecting…
        </p>
      )}
    </main>
  );
}
