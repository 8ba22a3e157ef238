import type { NodeDetail } from "../../api/types";
import { type Figure, Figures } from "../../components/Figures";
import { bytes, count, duration, none, percent } from "../../lib/format";
import { NodeBadge } from "./NodeBadge";
import { diskUse } from "../../api/nodes";

export function NodeSummary({ node }: { node: NodeDetail }) {
  const { report } = node;
  const figures: Figure[] = [
    {
      label: "State",
      value: <NodeBadge node={node} />,
      note: report && `Running for ${duration(report.uptime_seconds)}`,
    },
    { label: "Partitions", value: count(node.partitions), note: `Coordinates ${count(node.favoured)}` },
  ];
  if (report) {
    figures.push(
      { label: "Records", value: report.records === undefined ? none : count(report.records) },
      {
        label: "Data",
        value: report.record_bytes === undefined ? none : bytes(report.record_bytes),
        note: `Files take ${bytes(report.data_bytes)}`,
      },
      {
        label: "Disk used",
        value: diskUse(node) < 0 ? none : percent(diskUse(node)),
        note: diskUse(node) >= 0 && `${bytes(report.disk_free_bytes)} free of ${bytes(report.disk_size_bytes)}`,
      },
      {
        label: "Memory",
        value: bytes(report.memory_bytes),
        note: report.memory_limit_bytes > 0 && `of ${bytes(report.memory_limit_bytes)}`,
      },
      { label: "Connections", value: count(report.connections), note: `of ${count(report.max_connections)}` },
    );
  }
  return <Figures figures={figures} />;
}
