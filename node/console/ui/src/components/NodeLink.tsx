import { shortID } from "../lib/format";
import { href } from "../lib/route";

export function NodeLink({ id }: { id: string }) {
  return (
    <a class="mono" href={href(`nodes/${id}`)} title={id}>
      {shortID(id)}
    </a>
  );
}
