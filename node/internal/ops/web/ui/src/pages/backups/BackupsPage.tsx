import { useState } from "preact/hooks";
import { usePoll } from "../../api/poll";
import type { SnapshotStart } from "../../api/types";
import { Loaded } from "../../components/Loaded";
import { Notice } from "../../components/Notice";
import { Page } from "../../components/Page";
import type { PageProps } from "../../shell/props";
import { Bucket } from "./Bucket";
import { SnapshotButton } from "./SnapshotButton";

export function BackupsPage({ session, status }: PageProps) {
  const backups = usePoll("backups", 3);
  const [start, setStart] = useState<SnapshotStart>();
  const url = backups.data?.url;
  const started = backups.data?.snapshots?.find(({ id }) => id === start?.snapshot);
  const complete = started?.state === "complete";
  return (
    <Page
      title="Backups"
      actions={url && <SnapshotButton session={session} cluster={status.cluster.name} url={url} onStart={setStart} />}
    >
      {start && (
        <Notice tone={complete ? "good" : "info"}>
          Snapshot <span class="mono">{start.snapshot}</span>{" "}
          {complete ? "is complete." : start.started ? "has started." : "was already in progress."}
        </Notice>
      )}
      <Loaded from={backups}>{(data) => <Bucket backups={data} now={status.now} />}</Loaded>
    </Page>
  );
}
