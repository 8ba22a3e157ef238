import type { Backups } from "../../api/types";
import { Figures } from "../../components/Figures";
import { ago, dateTime, duration, plural, secondsBetween } from "../../lib/format";
import { restorePoints } from "./snapshots";

export function BackupSummary({ backups, now }: { backups: Backups; now: string }) {
  const { next, interval_seconds, continuous_seconds, recovery_point, windows } = backups;
  const points = restorePoints(backups);
  const newest = points.at(-1);
  const recoverable = recovery_point ?? newest;
  const oldest = Math.min(...[...points, ...(windows ?? []).map(({ from }) => from)].map(Date.parse));
  return (
    <Figures
      figures={[
        {
          label: "Newest snapshot",
          value: newest ? ago(newest, now) : "None",
          note: newest && dateTime(newest),
          trouble: !newest && "warn",
        },
        {
          label: "Next snapshot",
          value: next ? `In ${duration(secondsBetween(now, next))}` : "Not scheduled",
          note: interval_seconds > 0 && `Every ${duration(interval_seconds)}`,
        },
        {
          label: "Recovery point",
          value: recoverable ? ago(recoverable, now) : "None",
          note: continuous_seconds > 0 ? `Uploads every ${duration(continuous_seconds)}` : "Continuous backup is off",
        },
        {
          label: "Oldest restore point",
          value: Number.isFinite(oldest) ? `${duration((Date.parse(now) - oldest) / 1000)} ago` : "None",
          note: plural(points.length, "complete snapshot") + (backups.omitted ? ", and older ones" : ""),
        },
      ]}
    />
  );
}
