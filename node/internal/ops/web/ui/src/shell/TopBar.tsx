import { signOut } from "../api/session";
import type { Session, Status } from "../api/types";
import { Badge } from "../components/Badge";
import { Icon } from "../components/Icon";
import type { Verdict } from "../components/verdict";
import { href } from "../lib/route";
import { useStore } from "../lib/store";
import { theme, toggleTheme } from "../lib/theme";

const roles: Record<string, string> = { admin: "Admin", read: "Read-only", anonymous: "No token required" };

interface Props {
  session: Session;
  status?: Status;
  verdict: Verdict;
  onSkip: () => void;
}

export function TopBar({ session, status, verdict, onSkip }: Props) {
  const themeLabel = `Switch to the ${useStore(theme) === "dark" ? "light" : "dark"} theme`;
  return (
    <header class="topbar">
      <button type="button" class="skip" onClick={onSkip}>
        Skip to content
      </button>
      <a class="brand" href={href("overview")}>
        <img src="icon.svg" alt="" /> Kai
      </a>
      {status && (
        <span class="cluster">
          <span class="muted">Cluster</span> {status.cluster.name}
        </span>
      )}
      <span role="status" aria-label="Cluster health">
        <Badge tone={verdict.tone}>{verdict.title}</Badge>
      </span>
      <div class="actions">
        <span class="muted">{roles[session.role] ?? session.role}</span>
        {session.role !== "anonymous" && (
          <button type="button" onClick={() => signOut()}>
            Sign out
          </button>
        )}
        <button type="button" aria-label={themeLabel} title={themeLabel} onClick={toggleTheme}>
          <Icon name="theme" />
        </button>
      </div>
    </header>
  );
}
