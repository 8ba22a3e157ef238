import type { Polled } from "../api/poll";
import type { Health, Session, Status } from "../api/types";

/** What the shell knows and passes to every page. */
export interface PageProps {
  session: Session;
  status: Status;
  health: Polled<Health>;
}
