import { useContext } from "preact/hooks";
import type { Backups } from "../../api/types";
import { Empty } from "../../components/Empty";
import { Notice } from "../../components/Notice";
import { Prose } from "../../components/Prose";
import { Stale } from "../../components/tone";
import { dateTime } from "../../lib/format";
import { BackupSummary } from "./BackupSummary";
import { Restorable } from "./Restorable";
import { SnapshotTable } from "./SnapshotTable";
import { Timeline } from "./Timeline";
import { Verification } from "./Verification";

export function Bucket({ backups, now }: { backups: Backups; now: string }) {
  const { state, error, listed, last_error } = backups;
  const unreachable = state === "unreachable";
  const stale = useContext(Stale) || unreachable;
  const explanation = error && <Prose text={error} />;
  if (state === "no_bucket" || state === "loading") {
    return (
      <div class="card">
        <Empty title={state === "loading" ? "Reading the bucket…" : "Backups are off"}>{explanation}</Empty>
      </div>
    );
  }
  return (
    <Stale.Provider value={stale}>
      {unreachable && (
        <Notice tone="bad">
          {explanation} {listed && `The bucket was last read on ${dateTime(listed)}.`}
        </Notice>
      )}
      {last_error && (
        <Notice tone="warn">
          <Prose text={last_error} />
        </Notice>
      )}
      {listed && (
        <>
          <BackupSummary backups={backups} now={now} />
          <Timeline backups={backups} now={now} />
          <div class="columns">
            <Restorable backups={backups} />
            <Verification backups={backups} now={now} />
          </div>
          <SnapshotTable backups={backups} />
        </>
      )}
    </Stale.Provider>
  );
}
