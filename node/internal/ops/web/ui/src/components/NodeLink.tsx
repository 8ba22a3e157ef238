import { useNodeName } from "../api/names";
import { shorten, shortID } from "../lib/format";
import { href } from "../lib/route";

export function NodeLink({ id }: { id: string }) {
  const name = useNodeName(id);
  return (
    <a href={href(`nodes/${id}`)} title={name ? `${id} (${name})` : id}>
      <span class="mono">{shortID(id)}</span>
      {name && ` ${shorten(name, 24)}`}
    </a>
  );
}
