import { createContext } from "preact";
import { useContext } from "preact/hooks";
import { shortID } from "../lib/format";

/** The names of the nodes, by ID. Nodes of earlier releases have none. */
export const NodeNames = createContext(new Map<string, string | undefined>());

/** Names a node in a title or a list of choices. */
export const nodeLabel = (id: string, name?: string) => (name ? `${shortID(id)} (${name})` : shortID(id));

export const useNodeName = (id: string) => useContext(NodeNames).get(id);
