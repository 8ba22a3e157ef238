import type { Backups } from "../../api/types";
import { Card } from "../../components/Card";
import { dateTime, duration, plural } from "../../lib/format";
import { SnapshotMark } from "./SnapshotMark";

/** Round lengths of the time axis, in minutes. Each is divisible into four round steps. */
const spans = [4, 20, 60, 120, 240, 480, 720, ...[1, 2, 4, 8, 16, 28, 60, 120, 240, 360].map((days) => days * 1440)];

export function Timeline({ backups, now }: { backups: Backups; now: string }) {
  const snapshots = (backups.snapshots ?? []).flatMap((s) => (s.cut ? { ...s, cut: s.cut } : []));
  const windows = backups.windows ?? [];
  const age = (time: string) => Math.max(0, Date.parse(now) - Date.parse(time)) / 60000;
  const oldest = Math.max(0, ...snapshots.map(({ cut }) => age(cut)), ...windows.map(({ from }) => age(from)));
  const span = spans.find((minutes) => minutes >= oldest) ?? Math.ceil(oldest / 5760) * 5760;
  const fromRight = (time: string) => `${(100 * age(time)) / span}%`;
  const fromLeft = (time: string) => `${100 - (100 * age(time)) / span}%`;
  const summary = `${plural(snapshots.length, "snapshot")} and ${plural(windows.length, "continuous period")}`;

  return (
    <Card title="Timeline">
      <div class="timeline" role="img" aria-label={`${summary} in the last ${duration(60 * span)}.`}>
        <span>Snapshots</span>
        <div class="lane">
          {snapshots.map((snapshot) => (
            <SnapshotMark key={snapshot.id} snapshot={snapshot} left={fromLeft(snapshot.cut)} />
          ))}
        </div>
        <span>Continuous</span>
        <div class="lane">
          {windows.map(({ from, until }) => (
            <span
              key={from}
              class="window"
              style={{ left: fromLeft(from), right: fromRight(until) }}
              title={`${dateTime(from)} to ${dateTime(until)}`}
            />
          ))}
        </div>
        <div class="axis">
          {[4, 3, 2, 1, 0].map((quarters) => (
            <span key={quarters}>{quarters ? `${duration(15 * span * quarters)} ago` : "now"}</span>
          ))}
        </div>
      </div>
    </Card>
  );
}
