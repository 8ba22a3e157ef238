import type { Session, Status } from "../api/types";
import { Icon } from "../components/Icon";
import { NodeLink } from "../components/NodeLink";
import { href } from "../lib/route";
import { pages } from "./pages";

export function Navigation({ current, session, status }: { current: string; session: Session; status?: Status }) {
  return (
    <nav aria-label="Pages">
      <ul>
        {pages.map(({ id, title }) => (
          <li key={id}>
            <a href={href(id)} aria-current={id === current ? "page" : undefined}>
              <Icon name={id === "keys" && !session.can_read_keys ? "lock" : id} />
              {title}
            </a>
          </li>
        ))}
      </ul>
      {status && (
        <p class="muted">
          Served by <NodeLink id={status.node_id} />
          <br />
          Kai {status.version}
          <br />
          {/* A link cannot carry the token. */}
          {session.role === "anonymous" && (
            <>
              <a href="metrics">Metrics</a> · <a href="api/status">Status</a> ·{" "}
            </>
          )}
          <a href="licenses.txt">Licenses</a>
        </p>
      )}
    </nav>
  );
}
