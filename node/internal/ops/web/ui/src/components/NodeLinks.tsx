import { Fragment } from "preact";
import { NodeLink } from "./NodeLink";

const limit = 8;

/** Links to the first few of a list of nodes. */
export function NodeLinks({ ids }: { ids: string[] }) {
  return (
    <>
      {ids.slice(0, limit).map((id, i) => (
        <Fragment key={id}>
          {i > 0 && ", "}
          <NodeLink id={id} />
        </Fragment>
      ))}
      {ids.length > limit && ` and ${ids.length - limit} more`}
    </>
  );
}
