import type { ComponentType } from "preact";
import type { IconName } from "../components/Icon";
import { BackupsPage } from "../pages/backups/BackupsPage";
import { KeysPage } from "../pages/keys/KeysPage";
import { NodePage } from "../pages/nodes/NodePage";
import { NodesPage } from "../pages/nodes/NodesPage";
import { OverviewPage } from "../pages/overview/OverviewPage";
import { RequestsPage } from "../pages/requests/RequestsPage";
import type { PageProps } from "./props";

interface Entry {
  /** The page's path, which is also the name of its icon. */
  id: IconName;
  title: string;
  View: ComponentType<PageProps>;
  /** Shows `#/id/item`. */
  Item?: ComponentType<PageProps & { id: string }>;
}

export const pages: Entry[] = [
  { id: "overview", title: "Overview", View: OverviewPage },
  { id: "nodes", title: "Nodes and ring", View: NodesPage, Item: NodePage },
  { id: "requests", title: "Requests", View: RequestsPage },
  { id: "keys", title: "Keys", View: KeysPage },
  { id: "backups", title: "Backups", View: BackupsPage },
];
