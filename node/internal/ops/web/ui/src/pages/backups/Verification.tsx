import type { Backups, Drill } from "../../api/types";
import { Badge } from "../../components/Badge";
import { Card } from "../../components/Card";
import { Facts } from "../../components/Facts";
import { Prose } from "../../components/Prose";
import { ago, plural } from "../../lib/format";

export function Verification({ backups: { verify, drill }, now }: { backups: Backups; now: string }) {
  const outcome = ({ ok, at, snapshot, error }: Drill, scope: string) => (
    <>
      <Badge tone={ok ? "good" : "bad"}>{ok ? "Passed" : "Failed"}</Badge> {ago(at, now)}
      <p class="muted">{error ? <Prose text={error} /> : `${snapshot ?? "Snapshot"}: ${scope}`}</p>
    </>
  );
  const never = (command: string) => (
    <>
      <Badge tone="neutral">Never run</Badge> Run <code>{command}</code>
    </>
  );
  return (
    <Card title="Verification">
      <Facts
        facts={{
          "Last verify": verify
            ? outcome(verify, verify.read_data ? "every byte was read" : "objects are present; data was not read")
            : never("kai backup verify"),
          "Last drill": drill
            ? outcome(drill, `${plural(drill.records, "record")} restored`)
            : never("kai backup drill"),
        }}
      />
    </Card>
  );
}
