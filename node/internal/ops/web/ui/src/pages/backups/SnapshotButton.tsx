import { post } from "../../api/client";
import { refreshAll } from "../../api/poll";
import type { Session, SnapshotStart } from "../../api/types";
import { ActionButton } from "../../components/ActionButton";
import { Confirm } from "../../components/Confirm";

interface Props {
  session: Session;
  cluster: string;
  url: string;
  onStart: (start: SnapshotStart) => void;
}

export function SnapshotButton({ session, cluster, url, onStart }: Props) {
  const start = async () => {
    onStart(await post("backups/snapshot", { confirm: cluster }));
    refreshAll();
  };
  return (
    <ActionButton
      session={session}
      label="Take a snapshot…"
      dialog={(close) => (
        <Confirm title={`Take a snapshot of cluster ${cluster}?`} verb="Start snapshot" action={start} onClose={close}>
          <p>
            The nodes upload what has changed since the last snapshot to <span class="mono">{url}</span>. They keep
            serving clients, and the upload slows down if latency rises.
          </p>
          <p>
            The snapshot counts toward <code>KAI_BACKUP_KEEP</code>, so the oldest one may be pruned.
          </p>
        </Confirm>
      )}
    />
  );
}
