import type { Backups } from "../../api/types";
import { Card } from "../../components/Card";
import { Facts } from "../../components/Facts";
import { Prose } from "../../components/Prose";
import { dateTime, plural } from "../../lib/format";
import { restorePoints } from "./snapshots";

/** How many periods of continuous backup are listed. There may be one for each snapshot. */
const listed = 3;

export function Restorable({ backups }: { backups: Backups }) {
  const points = restorePoints(backups);
  const [first] = points;
  const all = backups.windows ?? [];
  const windows = all.length > 0 && (
    <>
      {all
        .slice(-listed)
        .reverse()
        .map(({ from, until }) => (
          <p key={from}>
            {dateTime(from)} to {dateTime(until)}
          </p>
        ))}
      {all.length > listed && <p class="muted">The timeline shows {plural(all.length - listed, "earlier period")}.</p>}
    </>
  );
  const noWindow =
    backups.continuous_seconds > 0 ? "No period is covered yet" : "Off. Set KAI_BACKUP_CONTINUOUS to turn it on";
  return (
    <Card title="Restorable window" hint={<Prose text="Restore with `kai backup restore`" />}>
      <Facts
        facts={{
          Snapshots: first ? `${plural(points.length, "restore point")} since ${dateTime(first)}` : "None is complete",
          "Point in time": windows || <Prose text={noWindow} />,
          Bucket: <span class="mono">{backups.url}</span>,
          Encryption: backups.encrypted ? "On" : <Prose text="Off. Set KAI_BACKUP_KEY to turn it on" />,
        }}
      />
    </Card>
  );
}
